#!/usr/bin/env bash
# Uploads a file straight to S3 and publishes it: upload_file.sh API_URL FILE CONTENT_TYPE TENANT MESSAGE_ID
# Needs curl 7.82 or newer, jq, and credentials in AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION.
set -euo pipefail
[[ $# -ge 5 ]] || { echo "Usage: $0 API_URL FILE CONTENT_TYPE TENANT MESSAGE_ID" >&2; exit 2; }
api=$1 file=$2 content_type=$3 tenant=$4 message_id=$5

declaration=$(jq -n --arg tenantId "$tenant" --arg eventType EvidenceFiled --arg messageId "$message_id" \
  --arg sha256 "$(sha256sum <"$file" | cut -d' ' -f1)" --argjson contentLength "$(wc -c <"$file")" \
  --arg contentType "$content_type" '$ARGS.named')

# Every user of a machine sees the arguments of its processes, so curl reads secrets from a pipe.
credentials() {
  printf 'user = "%s:%s"\n' "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
  [[ -z ${AWS_SESSION_TOKEN-} ]] || printf 'header = "x-amz-security-token: %s"\n' "$AWS_SESSION_TOKEN"
}

call() {
  local response
  response=$(curl --silent --show-error --fail-with-body --json "$declaration" \
    --aws-sigv4 "aws:amz:$AWS_REGION:execute-api" --config <(credentials) "$api/$1") || { echo "$response" >&2; exit 1; }
  echo "$response"
}

grant=$(call uploads)
request='.upload | "url = \(.url | tojson)", (.headers | to_entries[] | "header = \("\(.key): \(.value)" | tojson)")'
# Without --globoff, curl expands brackets and braces in the file's name.
response=$(curl --silent --show-error --globoff --write-out '%{http_code}' --upload-file "$file" \
  --config <(jq -r "$request" <<<"$grant"))
status=${response: -3}
# 412: an earlier attempt has uploaded it already.
[[ $status == 200 || $status == 412 ]] || { echo "S3 rejected the upload: ${response%???} ($status)" >&2; exit 1; }
call events
