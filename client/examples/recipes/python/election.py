"""`election.py NAME` campaigns for leadership. The leader writes its name to /app/work every second."""

import sys

from common import Client, Lease, retry
from etcd import rpc_pb2 as pb
from etcd.election_pb2 import CampaignRequest
from etcd.election_pb2_grpc import ElectionStub


def lead(client, name):
    with Lease(client) as lease:  # The end of the lease ends the leadership.
        request = CampaignRequest(name=b"/app/election", lease=lease.id, value=name)
        won = client.call(ElectionStub, "Campaign", request, timeout=None).leader
        is_leader = pb.Compare(key=won.key, target="CREATE", result="EQUAL", create_revision=won.rev)
        while not lease.lost.is_set() and retry(client.put_if, is_leader, {b"/app/work": name}):
            print("working as the leader", flush=True)
            lease.lost.wait(1)
        print("the leadership is lost", file=sys.stderr)


if len(sys.argv) != 2:
    sys.exit("usage: election.py NAME")
client = Client()
while True:
    retry(lead, client, sys.argv[1].encode())
