#!/bin/sh
# Starts the CDK's JavaScript for JSII_NODE, without the process that jsii puts in between. That process only copies
# each call from one pipe to another, which is more than a quarter of the CPU time of a synthesis.
#
# jsii passes an option of Node.js and the path of bin/jsii-runtime.js. Its kernel, lib/program.js, reads and writes
# descriptor 3. Here it gets Python's two pipes instead, and whatever it prints goes to standard error.
#
# For a test process, standard error is the file that cdk_output.py has created.
output="$TMPDIR/cdk-output-$PPID"
if [ -f "$output" ]; then
  exec 2>>"$output"
fi
exec node "$1" --preserve-symlinks --eval '
const fs = require("fs");
const { readSync, writeSync } = fs;
fs.readSync = (descriptor, ...rest) => readSync(descriptor === 3 ? 0 : descriptor, ...rest);
fs.writeSync = (descriptor, ...rest) => writeSync(descriptor === 3 ? 9 : descriptor, ...rest);
require(process.argv[1]);
' "${2%/bin/*}/lib/program.js" 9>&1 1>&2
