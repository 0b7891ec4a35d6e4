/* What the generated module needs besides Cython's own runtime. Nothing here knows Kafka or makes a decision. */

#include <Python.h>
#include <frameobject.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <structmember.h>

#define INLINE static inline __attribute__((always_inline))
#define OUTLINE static __attribute__((noinline))
#define USUALLY(condition) __builtin_expect(!!(condition), 1)

/* The code that leads to such a call is moved out of its function, so that a turn needs fewer cache lines and pages. */
#define COLD __attribute__((cold))
COLD PyObject *PyErr_Format(PyObject *, const char *, ...);
COLD void PyErr_SetString(PyObject *, const char *);

OUTLINE COLD int fail(PyObject *type, const char *message) {
    PyErr_SetString(type, message);
    return -1;
}

/* Py_XDECREF for the paths of exceptions. Expanding it in thousands of places would only slow the compiler. */
OUTLINE COLD void release(void *object) { Py_XDECREF((PyObject *)object); }

#include "integers.h"
#include "buffers.h"
#include "objects.h"
#include "linking.h"
