"""A FastAPI endpoint that publishes an uploaded file."""

from fastapi import FastAPI, UploadFile

from claim_check import Event, Producer

app = FastAPI()
producer = Producer.from_environment()


@app.put("/documents/{document_id}/versions/{version}", status_code=202)
async def upload(document_id: int, version: int, file: UploadFile) -> dict[str, str]:
    # Each version needs its own ID. Different content under the same ID is dead-lettered as a Conflict.
    event = Event("DocumentUploaded", tenant_id="acme", message_id=f"{document_id}-v{version}", payload=file)
    published = await producer.publish_async(event)
    return {"sha256": published.sha256}
