"""A QUIC server whose connection ids hold a server id, and a client that changes its address. A failed step raises.

server NAME PREFIX PORT ADDRESS...   Each connection id begins with the hexadecimal PREFIX. Answers each stream with NAME.
client ADDRESS PORT SOURCE...        Prints the name of each connection's server.
"""

import asyncio
import datetime
import itertools
import os
import socket
import ssl
import sys
import time
import types

from aioquic.asyncio import QuicConnectionProtocol, serve
from aioquic.quic import connection
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ConnectionTerminated, StreamDataReceived
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

# Nothing else that aioquic draws at random has this length.
ID_BYTES = 9
CONNECTIONS = 4
MOVES = 6
SECONDS_MAX = 30


async def server(name, prefix, port, *addresses):
    prefix = bytes.fromhex(prefix)

    def urandom(count):
        start = prefix if count == ID_BYTES else b""
        return start + os.urandom(count - len(start))

    # aioquic has no setting for the form of its connection ids.
    connection.os = types.SimpleNamespace(urandom=urandom)

    class Answering(QuicConnectionProtocol):
        def quic_event_received(self, event):
            if isinstance(event, StreamDataReceived) and event.end_stream:
                self._quic.send_stream_data(event.stream_id, name.encode(), end_stream=True)

    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string("CN=server")
    now = datetime.datetime.now(datetime.UTC)
    draft = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now, now + datetime.timedelta(days=1))
    settings = QuicConfiguration(is_client=False, alpn_protocols=["name"], connection_id_length=ID_BYTES)
    settings.certificate, settings.private_key = draft.sign(key, hashes.SHA256()), key
    for address in addresses:
        await serve(address, int(port), configuration=settings, create_protocol=Answering)
    print("ready", flush=True)
    # The server ends with its standard input.
    await asyncio.to_thread(sys.stdin.read)


def ask(quic, target, source):
    """Sends one request from a new port of `source`, and returns the response."""
    with socket.socket(socket.AF_INET6 if ":" in source else socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.bind((source, 0))
        udp.settimeout(0.01)
        quic.send_stream_data(quic.get_next_available_stream_id(), b"?", end_stream=True)
        deadline, response = time.monotonic() + SECONDS_MAX, b""
        while time.monotonic() < deadline:
            for datagram, _ in quic.datagrams_to_send(time.monotonic()):
                udp.sendto(datagram, target)
            try:
                datagram, sender = udp.recvfrom(2048)
                assert sender[:2] == target, f"{sender} answered for {target}"
                quic.receive_datagram(datagram, target, time.monotonic())
            except TimeoutError:
                if quic.get_timer() <= time.monotonic():
                    quic.handle_timer(time.monotonic())
            for event in iter(quic.next_event, None):
                assert not isinstance(event, ConnectionTerminated), event
                if isinstance(event, StreamDataReceived):
                    response += event.data
                    if event.end_stream:
                        return response.decode()
    raise TimeoutError(f"{target} does not answer {source}")


def client(address, port, *sources):
    target = (address, int(port))
    for _ in range(CONNECTIONS):
        settings = QuicConfiguration(is_client=True, alpn_protocols=["name"], verify_mode=ssl.CERT_NONE)
        quic = connection.QuicConnection(configuration=settings)
        quic.connect(target, time.monotonic())
        name = ask(quic, target, sources[0])
        for move, source in zip(range(MOVES), itertools.cycle(reversed(sources))):
            # A client that knows of its move takes a new connection id. Behind a NAT, it keeps the old one.
            if move % 2 == 1:
                quic.change_connection_id()
            assert ask(quic, target, source) == name
        print(name)


if sys.argv[1] == "server":
    asyncio.run(server(*sys.argv[2:]))
else:
    client(*sys.argv[2:])
