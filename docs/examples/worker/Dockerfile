FROM python:3.15-slim
COPY claim_check_sqs-*.whl /wheels/
RUN pip install --no-cache-dir "$(ls /wheels/claim_check_sqs-*.whl)[ops]"
ENV PYTHONUNBUFFERED=1 PYTHONFAULTHANDLER=1
WORKDIR /work
COPY scans.py protection.py ./
USER nobody
HEALTHCHECK --interval=30s --start-period=120s CMD find /dev/shm/healthy -mmin -2 | grep -q .
ENTRYPOINT ["claim-check", "worker", "--handler", "scans:handle", "--health-file", "/dev/shm/healthy"]
