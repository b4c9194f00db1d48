"""Everything that the tests use from the demo. The imports are lazy, so a test loads only what it names."""

# ruff: noqa: F401 - the tests import these names from here

lazy from demo import __main__ as demo_main
lazy from demo import sample_files
lazy from demo.counting_proxy import Read, peak
lazy from demo.deployment import (
    DOCUMENTS_TABLE,
    SALES_TABLE,
    WALLET_TABLE,
    Deployment,
    find_deployment,
    find_documents,
    is_empty,
    peek,
    variables_of,
)
lazy from demo.direct_uploads import OUTPUT, DirectUploads, UploadClient, declaration, url_on_emulator
lazy from demo.documents import Documents
lazy from demo.drill import DrillRun
lazy from demo.drill_mix import Mix
lazy from demo.evidence import Evidence
lazy from demo.extended_client import sns_client, sqs_client
lazy from demo.https_server import HttpsServer, https_server
lazy from demo.ingest import Ingest, IngestDeployment, find_ingests
lazy from demo.orders import DESTINATION, Orders, OrdersDeployment, find_orders
lazy from demo.sales import Sales
lazy from demo.sample_files import write_order, write_pdf
lazy from demo.scenario import TENANT, Row, Scenario, Step
lazy from demo.timeline import Segment, parse, path
lazy from demo.verification import Verification
lazy from demo.wallet import Wallet
