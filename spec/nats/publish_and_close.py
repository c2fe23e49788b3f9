"""publish_and_close.py PORT CA: sends a message and the TLS close notification in one TCP segment."""

import socket
import ssl
import sys

connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
connection.makefile().readline()
connection = ssl.create_default_context(cafile=sys.argv[2]).wrap_socket(connection, server_hostname="localhost")
connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
connection.sendall(b"PUB last 3\r\nbye\r\n")
try:
    connection.unwrap()
except OSError:
    pass  # The server closes the connection without a notification of its own.
