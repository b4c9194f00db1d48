"""Asks the deployed upload API for a presigned URL."""

import os
from http import HTTPStatus

from botocore.httpsession import URLLib3Session
from botocore.utils import get_environ_proxies

from claim_check.aws.session import shared
from tests.aws.deployed_app import unique
from tests.aws.runner import expect
from tests.support.demo_code import UploadClient, declaration, url_on_emulator

CONTENT = b"the content of a file"


def granted_upload(app):
    """Declare `CONTENT` for a new tenant. Return the API's client, the declaration, and the granted upload."""
    url = app.outputs["UploadApi"].rstrip("/")
    if app.account.is_emulator:
        url = url_on_emulator(app.account.endpoint_url, url)
    http = URLLib3Session(verify=os.environ.get("AWS_CA_BUNDLE") or True, proxies=get_environ_proxies(url), timeout=60)
    api = UploadClient(shared().session, url, http)
    tenant = unique()
    declared = declaration(CONTENT, tenant_id=tenant, event_type="Tested", message_id=tenant, content_type="text/plain")

    def declare():
        status, granted = api.call("/uploads", declared)
        expect(f"status of {granted.get('message', 'the declaration')!r}", status, HTTPStatus.CREATED)
        return granted["upload"]

    return api, declared, app.eventually("the upload API", declare)
