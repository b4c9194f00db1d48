"""The entry point that the CDK CLI runs to synthesize this project's stack."""

import aws_cdk as cdk

from invoices_stack import InvoicesStack

app = cdk.App()
stack = InvoicesStack(app, "Invoices")
# Lets `cdk destroy` delete your data along with the stack. Remove this line before you store real data.
cdk.RemovalPolicies.of(stack).destroy()
app.synth()
