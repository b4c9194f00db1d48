"""A web application that accepts invoices and reports the state of each one."""

from flask import Flask, request

from claim_check import Event, EventStates, Producer

TENANT = "t-1"  # in your application, use the signed-in user's tenant

app = Flask(__name__)
producer = Producer.from_environment()
states = EventStates.from_environment()


@app.put("/invoices/<invoice_id>")
def upload(invoice_id: str) -> dict[str, str | None]:
    # The client chooses the ID, so it can safely repeat a request.
    event = Event("InvoicesUploaded", tenant_id=TENANT, message_id=invoice_id, payload=request.get_data())
    published = producer.publish(event)
    state = states.get(published, wait_seconds=10)
    return {"id": invoice_id, "status": state.status, "code": state.code}


@app.get("/invoices/<invoice_id>")
def show(invoice_id: str) -> dict[str, str | None]:
    state = states.get(invoice_id, tenant_id=TENANT)
    return {"id": invoice_id, "status": state.status, "code": state.code}
