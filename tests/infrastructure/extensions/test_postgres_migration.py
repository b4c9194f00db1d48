"""`PostgresMigration` is deployed after the database and the network, and before anything that uses the tables."""

import pytest
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_iam as iam
from aws_cdk import aws_rds as rds
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, Outbox, PostgresStore
from claim_check_cdk.extensions.postgres_migration import PostgresMigration
from tests.support.templates import findings, make_stack

HANDLER = "claim_check.handlers:consumer"


@pytest.fixture(scope="module")
def stack():
    """Functions use a proxy as a restricted user, and the administrator migrates."""
    stack = make_stack()
    isolated = ec2.SubnetType.PRIVATE_ISOLATED
    vpc = ec2.Vpc(stack, "Vpc", subnet_configuration=[ec2.SubnetConfiguration(name="Isolated", subnet_type=isolated)])
    ec2.InterfaceVpcEndpoint(stack, "Secrets", vpc=vpc, service=ec2.InterfaceVpcEndpointAwsService.SECRETS_MANAGER)
    cluster = rds.DatabaseCluster(
        stack,
        "Cluster",
        engine=rds.DatabaseClusterEngine.aurora_postgres(version=rds.AuroraPostgresEngineVersion.of("17.5", "17")),
        writer=rds.ClusterInstance.serverless_v2("Writer"),
        default_database_name="shop",
        vpc=vpc,
        vpc_subnets=ec2.SubnetSelection(subnet_type=isolated),
    )
    proxy = cluster.add_proxy("Proxy", vpc=vpc, secrets=[secretsmanager.Secret(stack, "User")], iam_auth=True)
    store = PostgresStore(proxy, vpc=vpc, user="uploads", database_name="shop")
    early = ClaimCheckPipeline(stack, "Early", handler=HANDLER, store=store)
    PostgresMigration(stack, "Migration", store=store, owner=PostgresStore(cluster))
    Outbox(stack, "Late", destinations={"early": early}, store=PostgresStore(cluster))
    store.grant_connect(iam.Role(stack, "Worker", assumed_by=iam.ServicePrincipal("ecs-tasks.amazonaws.com")))
    other = PostgresStore(cluster, database_name="other")
    ClaimCheckPipeline(stack, "Other", handler=HANDLER, store=other)
    vpc.add_gateway_endpoint("S3", service=ec2.GatewayVpcEndpointAwsService.S3)
    vpc.add_interface_endpoint("Sqs", service=ec2.InterfaceVpcEndpointAwsService.SQS)
    return stack


@pytest.fixture(scope="module")
def resources(stack):
    """`Template` refuses circular dependencies."""
    return Template.from_stack(stack).to_json()["Resources"]


def named(resources, prefix, resource_type):
    (name,) = (name for name in resources if name.startswith(prefix) and resources[name]["Type"] == resource_type)
    return name


def test_the_migration_is_deployed_after_the_database_the_network_and_the_iam_policy(resources):
    needed = {"AWS::RDS::DBInstance", "AWS::EC2::VPCEndpoint", "AWS::EC2::SecurityGroupIngress"}
    expected = {name for name, resource in resources.items() if resource["Type"] in needed}
    expected.add(named(resources, "Migration", "AWS::IAM::Policy"))
    assert expected <= set(resources[named(resources, "Migration", "Custom::Trigger")]["DependsOn"])


def test_everything_that_uses_the_database_depends_on_the_migration(resources):
    trigger = named(resources, "Migration", "Custom::Trigger")
    assert {name for name, resource in resources.items() if trigger in resource.get("DependsOn", ())} == {
        named(resources, "Early", "AWS::Lambda::Function"),
        named(resources, "Late", "AWS::Lambda::Function"),
        named(resources, "Worker", "AWS::IAM::Policy"),
    }


def test_only_the_migration_connects_as_the_owner(resources):
    for prefix, is_owner in {"Migration": True, "Early": False}.items():
        for resource_type in ("AWS::IAM::Policy", "AWS::Lambda::Function"):
            properties = resources[named(resources, prefix, resource_type)]["Properties"]
            assert ("ClusterSecret" in str(properties)) == is_owner


def test_the_migration_causes_no_warnings_or_cdk_nag_findings(stack):
    assert Annotations.from_stack(stack).find_warning("*", Match.string_like_regexp("claim-check")) == []
    assert [finding for finding in findings(stack) if "Migration" in finding[1] or "Trigger" in finding[1]] == []


def test_migration_rejects_owner_and_store_arguments_that_name_different_databases():
    stack = make_stack()
    secret = secretsmanager.Secret(stack, "Secret")
    store = PostgresStore(secret, database_name="shop")
    with pytest.raises(InvalidSettingsError, match="owner = database other: must be the same database as store, shop"):
        PostgresMigration(stack, "Migration", store=store, owner=PostgresStore(secret, database_name="other"))


def test_a_replaced_database_is_migrated_with_its_new_address(resources):
    trigger = resources[named(resources, "Migration", "Custom::Trigger")]["Properties"]
    assert {"Ref": named(resources, "Cluster", "AWS::RDS::DBCluster")} in trigger["Servers"]
    assert trigger["HandlerArn"]["Fn::Join"][1][-1] == ":$LATEST"
    assert trigger["Version"] == {"Ref": named(resources, "Migration", "AWS::Lambda::Version")}
