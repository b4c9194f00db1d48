"""Deploy a stack to AWS through CDK Pipelines, and run the same stack on the emulator."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import pipelines
from constructs import Construct

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, DomainTable

PACKAGE = Path(__file__).parents[1] / "first_pipeline" / "invoices"
ENV = cdk.Environment(account="111122223333", region="eu-west-1")
CONNECTION = "arn:aws:codeconnections:eu-west-1:111122223333:connection/your-connection-id"


class InvoicesStack(cdk.Stack):
    def __init__(self, scope: Construct, construct_id: str) -> None:
        super().__init__(scope, construct_id)
        alarm_topic = AlarmTopic(self, "AlarmTopic", emails=["oncall@example.com"]).topic
        invoices = DomainTable(self, "Invoices").table
        pipeline = ClaimCheckPipeline(
            self,
            "Pipeline",
            handler="invoices.handler:handle",
            handler_package=PACKAGE,
            handler_environment={"INVOICES_TABLE": invoices.table_name},
            alarm_topic=alarm_topic,
        )
        pipeline.grant_handler_table(invoices, ["put"])


class DeliveryStack(cdk.Stack):
    def __init__(self, scope: Construct, construct_id: str, *, env: cdk.Environment) -> None:
        super().__init__(scope, construct_id, env=env)
        source = pipelines.CodePipelineSource.connection("your-company/invoices", "main", connection_arn=CONNECTION)
        commands = [
            "pip install uv",
            "uv venv --python 3.15",  # CodeBuild's own Python may be older
            ". .venv/bin/activate",
            "uv pip install -r requirements.txt",
            'npx aws-cdk@2 synth "**"',
        ]
        synth = pipelines.ShellStep("Synth", input=source, commands=commands)
        self.code_pipeline = pipelines.CodePipeline(self, "CodePipeline", synth=synth)


app = cdk.App()
if app.node.try_get_context("claim-check:local"):
    InvoicesStack(app, "Invoices")
else:
    production = cdk.Stage(app, "Production", env=ENV)
    InvoicesStack(production, "Invoices")
    DeliveryStack(app, "Delivery", env=ENV).code_pipeline.add_stage(production)
app.synth()
