#!/usr/bin/python3
"""read-latency.py BASE: opens a lazy base file, and waits until the complete file replaces the symlink.

Then prints the mean latency, in nanoseconds, of random 4 KiB reads at queue depth 1. The output is two "lazy plain"
pairs: first with O_DIRECT (Nova's default cache mode), then from a warm page cache. Only nonzero blocks are read.
"""
import mmap, os, random, sys, time

base = sys.argv[1]
modes = (os.O_RDONLY | os.O_DIRECT, os.O_RDONLY)
assert os.path.islink(base), "the base file is not lazy"
lazy = [os.open(base, mode) for mode in modes]
print("open", flush=True)
while os.path.islink(base):
    time.sleep(0.2)
plain = [os.open(base, mode) for mode in modes]

offsets = []
while len(offsets) < 4000:
    offset = random.randrange(os.path.getsize(base) // 4096) * 4096
    if any(os.pread(plain[1], 4096, offset)):
        offsets.append(offset)
buffer = mmap.mmap(-1, 4096)


def mean_ns(file):
    start = time.perf_counter_ns()
    for offset in offsets:
        assert os.preadv(file, [buffer], offset) == 4096
    return (time.perf_counter_ns() - start) // len(offsets)


for pair in zip(lazy, plain):
    rounds = [[mean_ns(file) for file in pair] for _ in range(5)]
    print(*(sorted(times)[2] for times in zip(*rounds)), end=" ")
print()
