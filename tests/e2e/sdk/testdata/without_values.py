"""Lists and watches the keys under large/ without their values. See idioms_test.go."""

import itertools

import dht

with dht.Table() as table:
    versions = {record.key: record.version for record in table.records("large/", values=False)}
    events = itertools.takewhile(lambda event: event.kind != "synced", table.watch("large/", values=False))
    watched = sum(1 for event in events if event.record and event.record.version == versions[event.key])
print(f"{len(versions)} listed, {watched} watched")
