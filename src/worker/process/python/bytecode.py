"""Compiles the modules below the folder that is its argument, without running them."""

import compileall
import os
import sys

sources: "list[str]" = []
for folder, subfolders, names in os.walk(sys.argv[1]):
    # Half of NumPy, SciPy and pandas is tests.
    subfolders[:] = [name for name in subfolders if name != "tests"]
    sources += [os.path.join(folder, name) for name in names if name.endswith(".py")]

processes = min(len(os.sched_getaffinity(0)), 4, 1 + len(sources) // 32)
for number in range(processes):
    if os.fork() == 0:
        for source in sources[number::processes]:
            # Packages have files for other versions of Python, which do not compile.
            compileall.compile_file(source, quiet=2)
        os._exit(0)

statuses = [os.wait()[1] for _ in range(processes)]
sys.exit(any(statuses))
