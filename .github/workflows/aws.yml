# To run this workflow:
#
# 1. Create an environment named `aws`, limited to the branches that you trust, with the secrets AWS_ACCOUNT and
#    AWS_ROLE_ARN.
# 2. Let the role trust GitHub's OIDC provider, for that environment's subject only.
# 3. Start the workflow. After a failure, approve its `clean-up` job too if the environment requires it.
name: AWS

# Only on request. A pull request must never get these credentials.
on:
  workflow_dispatch:
    inputs:
      region:
        description: A Region in which the account is bootstrapped
        default: us-east-1
        required: true

permissions:
  contents: read

concurrency: aws # a new account's Lambda quota has room for one run

jobs:
  test-aws:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    outputs:
      run: ${{ steps.name.outputs.run }}
    environment: aws
    permissions:
      contents: read
      id-token: write
    env:
      ACCOUNT: ${{ secrets.AWS_ACCOUNT }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - run: make setup
      - uses: aws-actions/configure-aws-credentials@v6
        with:
          role-to-assume: ${{ secrets.AWS_ROLE_ARN }}
          aws-region: ${{ inputs.region }}
      # The credentials last an hour, which is a role's default maximum. An interrupted run still prints its results.
      - name: Test
        shell: bash # fails the step if make fails, despite the pipe
        run: timeout 55m make test-aws ACCOUNT="$ACCOUNT" | tee "$RUNNER_TEMP/test-aws.log"
      - if: always()
        id: name
        name: Pass the run's name to the cleanup
        run: |
          if name=$(grep --only-matching --max-count 1 'REMOVE=cc-test-[0-9a-f]*' "$RUNNER_TEMP/test-aws.log"); then
            echo "run=${name#REMOVE=}" >> "$GITHUB_OUTPUT"
          fi

  # GitHub ends a canceled job within five minutes, which is too soon to remove a stack. This job isn't canceled
  # with it, gets new credentials, and can be rerun alone.
  clean-up:
    needs: test-aws
    if: always() && needs.test-aws.result != 'success' && needs.test-aws.outputs.run != ''
    runs-on: ubuntu-latest
    timeout-minutes: 75
    environment: aws
    permissions:
      contents: read
      id-token: write
    env:
      ACCOUNT: ${{ secrets.AWS_ACCOUNT }}
      RUN: ${{ needs.test-aws.outputs.run }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - run: make setup
      - uses: aws-actions/configure-aws-credentials@v6
        with:
          role-to-assume: ${{ secrets.AWS_ROLE_ARN }}
          aws-region: ${{ inputs.region }}
      - run: make test-aws ACCOUNT="$ACCOUNT" REMOVE="$RUN"
