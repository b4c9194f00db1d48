"""An upload API for the users of a Cognito user pool.

Set each user's tenant from your backend, with ``AdminCreateUser`` or ``AdminUpdateUserAttributes``. The latter needs
``mutable=True``, which you can't change once it's deployed. ``write_attributes`` must include the pool's required
attributes, and name at least one. For an issuer other than Cognito, use ``HttpJwtAuthorizer``.

To see a deployed client's ``WriteAttributes``, run::

    aws cognito-idp describe-user-pool-client --user-pool-id POOL --client-id CLIENT
"""

import aws_cdk as cdk
from aws_cdk import aws_cognito as cognito
from aws_cdk.aws_apigatewayv2_authorizers import HttpUserPoolAuthorizer

from claim_check_cdk import ClaimCheckPipeline, UploadApi


def add_browser_api(stack: cdk.Stack, pipeline: ClaimCheckPipeline) -> None:
    pool = cognito.UserPool(stack, "Users", custom_attributes={"tenant": cognito.StringAttribute(mutable=True)})
    # Leave the tenant out of write_attributes, or users could choose their own.
    client = pool.add_client("Web", write_attributes=cognito.ClientAttributes().with_standard_attributes(email=True))
    UploadApi(
        stack,
        "BrowserApi",
        pipeline=pipeline,
        # Without user_pool_clients, the authorizer adds a client that can write every attribute.
        authorizer=HttpUserPoolAuthorizer("SignedIn", pool, user_pool_clients=[client]),
        tenant_claim="custom:tenant",  # users can publish only for the tenant in this claim
        event_types=["EvidenceFiled"],
        allowed_origins=["https://app.example.com"],
        tenant_quota=1000,  # requests per hour, so that one tenant can't use up the API's rate_limit
    )
