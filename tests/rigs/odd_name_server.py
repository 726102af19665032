"""A name server for names.sh, whose responses have an address in the additional section and an empty answer section."""

import socket
import struct

server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("", 53))
print("started", flush=True)
while True:
    query, client = server.recvfrom(512)
    header = query[:2] + struct.pack(">5H", 0x8180, 1, 0, 0, 1)
    question = query[12 : query.index(0, 12) + 5]
    # A pointer to the question's name, type A, class IN, a minute.
    record = struct.pack(">3HIH", 0xC00C, 1, 1, 60, 4) + socket.inet_aton("11.18.1.1")
    server.sendto(header + question + record, client)
