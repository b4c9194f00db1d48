"""FastAPI: uploads go to S3, and downloads are verified while they stream.

A damaged payload therefore reaches the client as an incomplete response.
"""

import os
from collections.abc import Iterator

from fastapi import FastAPI, UploadFile
from fastapi.responses import StreamingResponse

from claim_check.payloads import Claim, PayloadStore

app = FastAPI()
payloads = PayloadStore(os.environ["BUCKET"])
claims: dict[str, str] = {}  # use a column of your database


@app.put("/documents/{name}")
def upload(name: str, file: UploadFile) -> None:
    claims[name] = payloads.put(file.file, content_type=file.content_type).to_json()


@app.get("/documents/{name}")
def download(name: str) -> StreamingResponse:
    claim = Claim.from_json(claims[name])
    return StreamingResponse(
        chunks(claim), media_type=claim.content_type, headers={"content-length": str(claim.content_length)}
    )


def chunks(claim: Claim) -> Iterator[bytes]:
    with payloads.open(claim) as stream:
        while chunk := stream.read(65_536):
            yield chunk
