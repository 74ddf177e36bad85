"""Changes a state as a flipped bit in memory does. storage/README.md describes the rows."""

import ctypes
import ctypes.util


def falsify(member, row, value):
    """Changes a row in the state of a stopped member. RocksDB writes it, so all checksums are right.

    `value` is the row's new end, or a function from the old row to the new one. None deletes the row.
    """
    library = ctypes.CDLL(ctypes.util.find_library("rocksdb"))
    error, size = ctypes.c_char_p(), ctypes.c_size_t()

    def call(name, *arguments):
        function = getattr(library, "rocksdb_" + name)
        function.restype = ctypes.c_void_p
        result = function(*(ctypes.c_size_t(a) if isinstance(a, int) else a for a in arguments), ctypes.byref(error))
        assert not error.value, error.value
        return result

    (path,) = map(bytes, member.data_dir.glob("member/state-*"))
    options = call("options_create")
    names = call("list_column_families", options, path, ctypes.byref(size))
    array = ctypes.c_void_p * size.value
    families = array()
    database = call("open_column_families", options, path, size, names, array(*[options] * size.value), families)
    for family in families:
        if old := call("get_cf", database, call("readoptions_create"), family, row, len(row), ctypes.byref(size)):
            old = ctypes.string_at(old, size.value)
            if value is None:
                call("delete_cf", database, call("writeoptions_create"), family, row, len(row))
            else:
                new = value(old) if callable(value) else old[: -len(value)] + value
                call("put_cf", database, call("writeoptions_create"), family, row, len(row), new, len(new))
            call("flush_cf", database, call("flushoptions_create"), family)
        call("column_family_handle_destroy", family)
    call("close", database)
