"""A FastAPI endpoint that publishes an uploaded file."""

from fastapi import FastAPI, UploadFile

from claim_check import Event, Producer

app = FastAPI()
producer = Producer.from_environment()


@app.put("/documents/{document_id}", status_code=202)
async def upload(document_id: int, file: UploadFile) -> dict[str, str]:
    event = Event("DocumentUploaded", tenant_id="acme", message_id=document_id, payload=file)
    published = await producer.publish_async(event)
    return {"sha256": published.sha256}
