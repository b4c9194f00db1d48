"""Fast cold starts: what MiniStack's Python runs so that functions are forked instead of started anew.

MiniStack starts a Python process for each environment of a function. Most of its CPU time, a second, goes into reading
boto3 and unpacking and compiling the code. Here one process has read boto3 and is forked for each function, and equal
code is unpacked once.
"""

from typing import Final

PREPARE: Final = """
import contextlib, hashlib, os, shutil, socket, subprocess, sys, zipfile
server, here = socket.socket(socket.AF_UNIX), os.getcwd()
server.bind("functions")  # the address of a socket must be short, and the folder's name may be long
server.listen(64)
python, template, caller, code_folder = sys.executable, *sys.argv[1:]
number = server.fileno()
subprocess.Popen([python, "-c", template, str(number)], pass_fds=[number], stdin=subprocess.DEVNULL)

class Popen(subprocess.Popen):
    def __init__(self, command, **options):
        if command[0] == python:
            command = [python, "-ISc", caller, here, *command[1:]]
        super().__init__(command, **options)

def unpack(archive, folder, unpack=zipfile.ZipFile.extractall):
    with open(archive.filename, "rb") as file:
        shared = f"{code_folder}/code-{hashlib.file_digest(file, 'sha256').hexdigest()}"
    if not os.path.isdir(shared):
        unpack(archive, folder)
        for member in archive.infolist():  # zipfile drops the modes
            if member.external_attr >> 16 & 0o100:
                os.chmod(archive.extract(member, folder), 0o755)
        with contextlib.suppress(OSError):  # another start was faster
            os.rename(folder, shared)
    shutil.rmtree(folder, ignore_errors=True)
    os.symlink(shared, folder)

subprocess.Popen, zipfile.ZipFile.extractall = Popen, unpack
"""
"""Runs in MiniStack's own process, before MiniStack. Arguments: `TEMPLATE`, `CALLER`, the folder for code."""

TEMPLATE: Final = """
import functools, gc, json, os, runpy, select, signal, socket, sys, threading
server = socket.socket(fileno=int(sys.argv[1]))
select.select([server], [], [])  # there may never be a function
import boto3, botocore.loaders, botocore.session
botocore.session.create_loader = functools.cache(botocore.session.create_loader)
files = botocore.loaders.JSONFileLoader  # the library has a loader of its own, which gets the same parsed files
files.load_file = staticmethod(functools.cache(files().load_file))
for service in ("dynamodb", "s3", "sqs"):  # not with boto3's own session: functions would get its credentials
    boto3.Session(region_name="us-east-1").client(service)
gc.freeze()  # a collection in a function would copy all memory that it shares with this process
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
while True:
    caller, _ = server.accept()
    message, streams, *_ = socket.recv_fds(caller, 1 << 20, 3)
    if os.fork() == 0:
        break
    for descriptor in (caller.detach(), *streams):
        os.close(descriptor)
signal.signal(signal.SIGCHLD, signal.SIG_DFL)
server.close()
for number, stream in enumerate(streams):
    os.dup2(stream, number)
    os.close(stream)
script, folder, variables = json.loads(message)
if "AWS_CA_BUNDLE" in variables:  # MiniStack adds all public certificates, which each connection would read
    variables["AWS_CA_BUNDLE"] = os.path.abspath("tmp/ministack-tls/server.crt")
os.chdir(folder)
os.environ.clear()
os.environ.update(variables)
threading.Thread(target=lambda: (caller.recv(1), os._exit(1)), daemon=True).start()
runpy.run_path(script, run_name="__main__")
"""
"""The process that is forked. A function ends with its caller."""

CALLER: Final = """
import json, os, socket, sys
server = socket.socket(socket.AF_UNIX)
message = json.dumps([sys.argv[2], os.getcwd(), dict(os.environ)]).encode()
os.chdir(sys.argv[1])
server.connect("functions")
socket.send_fds(server, [message], [0, 1, 2])
for descriptor in range(3):
    os.close(descriptor)
server.recv(1)
"""
"""Stands for a function: MiniStack sees this process, and ends it. It ends with its function."""
