"""WebAssembly modules that transform records, with the interface of Redpanda's data transforms.

    module.py     compiles and checks a module
    adapter.wat   its imports, in Wasm: a call into Python would cost more than a record
    layout.py     the memory that the adapter shares with Python
    instance.py   one life of a module, in a thread, since the module owns its main loop
    sandbox.py    `WasmSandbox`: hands records to instances, and finds the record that makes one fail

A record crosses as its tail: its key, value and headers as a batch encodes them. That is the interface's own format.
"""
