"""Only mypy reads this. Each `type: ignore` marks a mistake that it must find. See python_test.go."""

from typing import Union, cast

import dht

table = dht.Table()
adds = [dht.Add("a"), dht.Add("b")]

first, second = table.atomic([dht.Add("a"), dht.Add("b")])
total: int = first + second
first.text  # type: ignore[union-attr]

for result in table.batch(dht.Add(key) for key in "ab"):
    result + 1  # type: ignore[operator]
    total += (result.counter or 0) if isinstance(result, dht.ConditionFailed) else result

left, record = table.atomic([dht.Add("a"), dht.Op("get", "b")])
record + 1  # type: ignore[operator]


async def sum_of_adds(table: dht.AsyncTable) -> int:
    async with table.cache("flags/") as flags:
        flags["flags/a"] = b""  # type: ignore[index]
    return sum(await table.atomic(adds))


# What programs for 0.32.0 do:
results: list[dht.Result] = table.batch(adds)
sums: list[Union[dht.Record, int, None]] = table.atomic(adds)
total = cast(int, table.atomic(adds)[0])
reused = table.batch(adds)
reused = table.batch([dht.Op("get", "a")])
