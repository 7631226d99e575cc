"""A user of JupyterHub, who signs in and does one thing: user.py ADDRESS start | stop | run CODE | read FILE"""

import json
import sys

import requests
import websocket

address, action, *arguments = sys.argv[1:]
session = requests.Session()
session.trust_env = False


def call(method, path, **options):
    answer = session.request(method, f"http://{address}{path}", timeout=180, **options)
    assert answer.ok, f"{method} {path}: {answer.status_code} {answer.text}"
    return answer


def sign_in():
    call("GET", "/hub/login")
    form = {"username": "jane", "password": "any", "_xsrf": session.cookies["_xsrf"]}
    call("POST", "/hub/login?next=/hub/home", data=form)
    token = call("POST", "/hub/api/users/jane/tokens", headers={"X-XSRFToken": session.cookies["_xsrf"]})
    session.cookies.clear()
    session.headers["Authorization"] = "token " + token.json()["token"]


def start():
    """Prints what the browser's progress bar shows, which includes the pod's events."""
    call("POST", "/hub/api/users/jane/server")
    lines = call("GET", "/hub/api/users/jane/server/progress").text.splitlines()
    events = [json.loads(line.removeprefix("data:")) for line in lines if line.startswith("data:")]
    messages = "\n".join(event["message"] for event in events)
    assert events[-1].get("ready"), messages
    print(messages)


def stop():
    call("DELETE", "/hub/api/users/jane/server")


def run(code):
    """Runs a cell in a new kernel, and prints its output."""
    kernel = call("POST", "/user/jane/api/kernels").json()["id"]
    channels = websocket.create_connection(
        f"ws://{address}/user/jane/api/kernels/{kernel}/channels",
        header={"Authorization": session.headers["Authorization"]},
        http_no_proxy=["*"],
        timeout=120,
    )
    header = {"msg_id": "cell", "msg_type": "execute_request", "session": "test", "username": "jane", "version": "5.3"}
    content = {"code": code, "silent": False}
    channels.send(json.dumps({"header": header, "parent_header": {}, "metadata": {}, "content": content, "channel": "shell"}))
    for message in map(json.loads, channels):
        content = message["content"]
        assert message["msg_type"] != "error", content
        print(content.get("text", ""), end="")
        if message["parent_header"].get("msg_id") == "cell" and content.get("execution_state") == "idle":
            break


def read(file):
    print(call("GET", f"/user/jane/api/contents/{file}").json()["content"])


sign_in()
{"start": start, "stop": stop, "run": run, "read": read}[action](*arguments)
