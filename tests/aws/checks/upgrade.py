"""Follows the upgrade step for a ``load_from`` bucket that was deployed with 0.22, while files are uploaded."""

from concurrent.futures import ThreadPoolExecutor, wait

from claim_check_ops.shell.aws import client, get_queue
from tests.aws.deployed_app import sha256, unique
from tests.aws.deployment import deploy
from tests.aws.names import UPGRADED_PREFIX
from tests.aws.runner import Mismatch, Stopped, expect

_CONTENT = b"upgrade"
_SETTLING_SECONDS = 5 * 60
"""How long S3 can take to apply a change to a bucket's notifications."""


def an_upgrade_of_load_from_loses_no_file_or_notification(app):
    s3 = client("s3")
    bucket = app.outputs["Upgraded"]
    keys = []

    def upload():
        keys.append(f"{UPGRADED_PREFIX}{unique()}")
        s3.put_object(Bucket=bucket, Key=keys[-1], Body=_CONTENT)

    def notifications():
        found = s3.get_bucket_notification_configuration(Bucket=bucket)
        return {kind: entries for kind, entries in found.items() if kind != "ResponseMetadata"}

    # Someone else adds a notification, as a malware scanner would.
    observer = get_queue(client("sqs"), app.outputs["Observer"]).arn
    theirs = {"QueueConfigurations": [{"Id": "scanner", "QueueArn": observer, "Events": ["s3:ObjectCreated:*"]}]}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=notifications() | theirs)
    upload()

    saved = notifications()
    with ThreadPoolExecutor(1) as pool:
        deployment = pool.submit(deploy, app.name, app.upgrade)
        while not wait([deployment], timeout=3).done:
            upload()
        deployment.result()
    upgraded = notifications()
    expect("EventBridge after the deployment", upgraded.get("EventBridgeConfiguration"), {})
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=saved)
    upload()
    if app.stopping.wait(0 if app.account.is_emulator else _SETTLING_SECONDS):
        raise Stopped

    missed = sum(not app.effects(key) for key in keys)
    consumer = app.outputs["StandardConsumer"]
    done = app.command("catch-up", "--function", consumer, "--prefix", UPGRADED_PREFIX, "--since", "1h", "--go")
    if done.returncode:
        raise Mismatch(f"catch-up exited with {done.returncode}: {done.stderr}")
    upload()
    for key in keys:
        app.expect_effects(key, [sha256(_CONTENT)])
    app.wait("the other notification", lambda: any(keys[-1].rpartition("/")[2] in body for body in app.observe()))
    fate = "kept" if "QueueConfigurations" in upgraded else "removed"
    return f"The deployment {fate} the other notification. {missed} of {len(keys)} files were waiting for catch-up."
