FROM public.ecr.aws/lambda/python:3.15
COPY claim_check_sqs-*.whl /wheels/
RUN pip install --no-cache-dir "$(ls /wheels/claim_check_sqs-*.whl)[runtime]"
COPY scans.py .
CMD ["scans.handler"]
