# cython: language_level=3, nonecheck=True, boundscheck=True, infer_types=False, auto_pickle=False, binding=False
# cython: optimize.use_switch=False, optimize.unpack_method_calls=True, emit_code_comments=False, autotestdict=False
#
# The start of the generated module: the declarations of `support.h`, and what `rafka/speedups.py` calls.

cimport cython
from cpython.object cimport PyObject
from libc.errno cimport errno

import array
import struct

cdef extern from "support.h":
    ctypedef long long wide  # Cython needs only the kind of an external type, and not its size

    const wide OVERFLOWED
    wide limited(wide) except OVERFLOWED
    wide multiply(wide, wide) except? -1
    wide shift_left(wide, wide) except? -1
    wide shift_right(wide, wide) except? -1
    wide minimum(wide, wide)
    wide maximum(wide, wide)
    wide bit_length(wide)
    Py_ssize_t clamped(wide)
    Py_ssize_t PY_SSIZE_T_MAX

    int pin(object, Py_buffer *) except -1
    void unpin "PyBuffer_Release"(Py_buffer *)
    wide pinned_item(object, Py_buffer *, wide) except? -1
    void keep_array_samples(object, object)
    wide number_at(object, wide) except? -1
    object append_number(object, wide)
    object buffer_slice(object, Py_ssize_t, Py_ssize_t)
    object copied_slice(object, Py_ssize_t, Py_ssize_t)
    object copied_buffer(object)
    object concatenate(object, object)
    object extend_buffer(object, object)
    bint starts_with(object, object, wide) except -1
    bint copy_from(object, wide, unsigned char *, int)
    bint copy_into(object, wide, unsigned char *, int)
    wide load_number(unsigned char *, int, bint, bint)
    bint store_number(unsigned char *, int, bint, bint, wide)

    object held "Py_NewRef"(object)
    object global_of(int, object)
    object constant_of(int, object, PyObject **)
    bint has_class(object, object)
    object blank_instance(object)
    object clear_list(object)

    bint is_interpreted
    int register_globals(const char *, dict) except -1
    object new_entry(const char *, object)
    list expose_fields(const char *, dict)

cdef extern from "unistd.h" nogil:
    long syscall(long, ...)

# The names under which `expose_fields` finds the built-in types of fields.
globals().update(list=list, dict=dict, object=object)
keep_array_samples(array.array("q"), array.array("I"))


cdef class WithPythonBase:
    """The first base of a class whose source has a base without fields that is not hot. That becomes the second."""


def link_module(bytes name, dict names):
    register_globals(name, names)


def link_function(bytes name, function):
    return new_entry(name, function)


def link_class(bytes name):
    return expose_fields(name, globals())


def interpret(bint is_wanted):
    global is_interpreted
    cdef bint was_interpreted = is_interpreted
    is_interpreted = is_wanted
    return was_interpreted


def system_call(long number, long first, long second, long third, long fourth, long fifth, long sixth):
    """Return the result of a system call, or its negated errno. ctypes takes twenty times the instructions."""
    cdef long result
    with nogil:
        result = syscall(number, first, second, third, fourth, fifth, sixth)
        if result == -1:
            result = -errno
    return result


cdef raise_like_struct(layout, method, tuple arguments):
    getattr(struct.Struct(layout), method)(*arguments)
    raise SystemError("struct accepts what the compiled code has refused")
