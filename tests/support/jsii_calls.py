"""Makes the CDK's calls from Python to Node.js cheaper. They take most of a synthesis's time.

Many ask for something that can't change, such as a construct's path, and so they're answered from memory. That
happens below the layer that makes Python objects, so the constructs see no difference. Apps that a test starts as a
process use jsii as it is, and so does `make test-all`.
"""

import json

from jsii._kernel.providers import process
from jsii._kernel.types import GetRequest, GetResponse, InvokeRequest, InvokeResponse, StaticInvokeRequest
from jsii.errors import ErrorType, JavaScriptError, JSIIError

_FIXED_IN_ALL = {"node", "stack"}
_FIXED_IN_NODES = {"id", "path", "root", "scope", "scopes"}
_FIXED_EXCEPT_IN_CFN_RESOURCES = {
    *("account", "env", "nested", "nestedStackParent", "region", "stackName"),
    *("bucketArn", "bucketName", "queueArn", "queueName", "queueUrl", "tableArn", "tableName", "topicArn"),
    *("deadLetterQueue", "fifo", "grantPrincipal", "maxReceiveCount", "principalAccount", "queue"),
}
_FIXED_CALLS = {("aws-cdk-lib.Stack", "of"), ("aws-cdk-lib.Stage", "of")}
_DURATION = "aws-cdk-lib.Duration"
_MOST_ANSWERS = 50_000

_encode = json.JSONEncoder(default=process.jdefault).encode
_decode = json.JSONDecoder(object_hook=process.ohook).decode
_answers = {}


def speed_up_jsii():
    process._NodeProcess.send = _send


def _send(node, request, response_type):
    if type(request) is GetRequest:
        line = _line_for_property(request)
    else:
        line = _encode(node._serializer.unstructure(request))
    if line in _answers:
        return _answers[line]
    answer = _ask(node, line, response_type)
    if type(answer) is response_type and _is_fixed(request):  # and not a callback
        if len(_answers) >= _MOST_ANSWERS:
            _answers.clear()
        _answers[line] = answer
    return answer


def _line_for_property(request):
    interfaces = f',"$jsii.interfaces":{_encode(request.objref.interfaces)}' if request.objref.interfaces else ""
    return (
        f'{{"api":"get","objref":{{"$jsii.byref":"{request.objref.ref}"{interfaces}}},"property":"{request.property}"}}'
    )


def _is_fixed(request):
    match request:
        case GetRequest(objref=target, property=name) if name in _FIXED_IN_NODES:
            return target.ref.startswith("constructs.Node@")
        case GetRequest(objref=target, property=name):
            return name in _FIXED_IN_ALL or (name in _FIXED_EXCEPT_IN_CFN_RESOURCES and ".Cfn" not in target.ref)
        case InvokeRequest(objref=target):
            return target.ref.startswith(f"{_DURATION}@")
        case StaticInvokeRequest(fqn=kind, method=method):
            return kind == _DURATION or (kind, method) in _FIXED_CALLS
    return False


def _ask(node, line, response_type):
    """Do what jsii does, without building a JSON parser and searching for the answer's class each time."""
    node._process.stdin.write(f"{line}\n".encode())
    node._process.stdin.flush()
    message = _decode(node._process.stdout.readline().decode())
    if "callback" in message:
        return node._serializer.structure(message["callback"], process.Callback)
    if "error" in message:
        error = JSIIError if message["name"] == ErrorType.JSII_FAULT.value else RuntimeError
        raise error(message["error"]) from JavaScriptError(message["stack"])
    if response_type in {GetResponse, InvokeResponse}:
        return response_type(**message["ok"])
    return node._serializer.structure(message["ok"], response_type)
