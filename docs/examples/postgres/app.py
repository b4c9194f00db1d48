"""A database, and a pipeline whose handler writes to it.

An account on AWS's free plan can't create this cluster, and the deployment fails with an error about
``WithExpressConfiguration``. Upgrade the plan, or use a ``db.t4g.micro`` instance (``rds.DatabaseInstance``) instead.

cdk-nag reports five findings for the VPC and the cluster, which the end of this file acknowledges. For production,
consider ``vpc.add_flow_log``, IAM tokens, ``cluster.add_rotation_single_user``, and ``deletion_protection=True``
instead.
"""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_rds as rds

from claim_check_cdk import AccessLogBucket, AlarmTopic, ClaimCheckPipeline, PostgresMigration, PostgresStore

app = cdk.App()
stack = cdk.Stack(app, "Archive")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
vpc = ec2.Vpc(
    stack,
    "Vpc",
    max_azs=2,
    subnet_configuration=[ec2.SubnetConfiguration(name="Isolated", subnet_type=ec2.SubnetType.PRIVATE_ISOLATED)],
)
vpc.add_gateway_endpoint("S3", service=ec2.GatewayVpcEndpointAwsService.S3)
vpc.add_interface_endpoint("Sqs", service=ec2.InterfaceVpcEndpointAwsService.SQS)
vpc.add_interface_endpoint("Secrets", service=ec2.InterfaceVpcEndpointAwsService.SECRETS_MANAGER)
cluster = rds.DatabaseCluster(
    stack,
    "Database",
    engine=rds.DatabaseClusterEngine.aurora_postgres(version=rds.AuroraPostgresEngineVersion.of("17", "17")),
    writer=rds.ClusterInstance.serverless_v2("Writer"),
    default_database_name="archive",
    storage_encrypted=True,  # changing this later replaces the cluster with an empty one
    vpc=vpc,
    vpc_subnets=ec2.SubnetSelection(subnet_type=ec2.SubnetType.PRIVATE_ISOLATED),
)
store = PostgresStore(cluster)  # each deployment of this stack needs its own database
PostgresMigration(stack, "Migration", store=store)
ClaimCheckPipeline(
    stack,
    "Uploads",
    handler="uploads:handle",
    handler_package=Path(__file__).parent / "uploads",
    store=store,
    access_logs_bucket=AccessLogBucket(stack, "UploadLogs").bucket,
    alarm_topic=alarm_topic,
)

for construct, rule, reason in [
    (vpc, "VPC7", "Isolated subnets need no flow logs."),
    (vpc, "EC23", "The endpoints accept only this VPC's addresses, which cdk-nag can't resolve."),
    (cluster, "RDS6", "Functions log in with a password from Secrets Manager."),
    (cluster, "SMG4", "We rotate the password ourselves."),
    (cluster, "RDS10", "This is a development database, which `cdk destroy` may delete."),
]:
    cdk.Validations.of(construct).acknowledge(cdk.Acknowledgment(id=f"AwsSolutions-{rule}", reason=reason))
app.synth()
