/* Faster forms of the generic calls that compiled code makes on objects whose class it does not know: messages,
 * settings, protocols, deques, arrays and memoryviews. The interpreter specialises these operations, and mypyc does not.
 * Anything unusual, and every error, is left to CPython's own function. All of this relies on the GIL. */

#include <Python.h>
#include <structmember.h>
#ifdef __linux__
#include <unistd.h>
#endif

#define CACHE_SIZE 4096
#define ARGUMENTS_MAX 24

typedef enum { OTHER, SLOT, PROPERTY, CONSTANT, C_METHOD, METHOD } Kind;

/* What a name means for the instances of a class. CPython gives a class a new version when it or a base changes. */
typedef struct {
    unsigned int version;
    Kind kind;
    PyObject *name;
    union {
        Py_ssize_t offset;
        PyGetSetDef *property;
        PyMethodDef *c_method;
        PyObject *object; /* borrowed from the class */
    };
} Meaning;

static Meaning cache[CACHE_SIZE];

static int has_dict(PyTypeObject *type) {
    return type->tp_dictoffset || (type->tp_flags & Py_TPFLAGS_MANAGED_DICT);
}

static int is_descriptor_for(PyObject *found, PyTypeObject *kind, PyTypeObject *type) {
    return Py_IS_TYPE(found, kind) && PyType_IsSubtype(type, PyDescr_TYPE(found));
}

static Meaning classify(PyTypeObject *type, PyObject *found) {
    if (found == NULL || type->tp_getattro != PyObject_GenericGetAttr)
        return (Meaning){.kind = OTHER};
    if (is_descriptor_for(found, &PyMemberDescr_Type, type)) {
        PyMemberDef *member = ((PyMemberDescrObject *)found)->d_member;
        return (Meaning){.kind = member->type == T_OBJECT_EX && !member->flags ? SLOT : OTHER, .offset = member->offset};
    }
    if (is_descriptor_for(found, &PyGetSetDescr_Type, type)) {
        PyGetSetDef *property = ((PyGetSetDescrObject *)found)->d_getset;
        return (Meaning){.kind = property->get ? PROPERTY : OTHER, .property = property};
    }
    if (has_dict(type)) /* an instance may hide the remaining kinds */
        return (Meaning){.kind = OTHER};
    if (is_descriptor_for(found, &PyMethodDescr_Type, type))
        return (Meaning){.kind = C_METHOD, .c_method = ((PyMethodDescrObject *)found)->d_method};
    if (PyFunction_Check(found))
        return (Meaning){.kind = METHOD, .object = found};
    return (Meaning){.kind = PyLong_CheckExact(found) || PyUnicode_CheckExact(found) ? CONSTANT : OTHER, .object = found};
}

static Meaning *place_of(PyTypeObject *type, PyObject *name) {
    return &cache[(type->tp_version_tag * 97 ^ (unsigned int)((uintptr_t)name >> 4)) % CACHE_SIZE];
}

static Py_NO_INLINE const Meaning *learn(PyTypeObject *type, PyObject *name) {
    static const Meaning unknown = {.kind = OTHER};
    if (!PyUnicode_CheckExact(name))
        return &unknown;
    Meaning meaning = classify(type, _PyType_Lookup(type, name)); /* the lookup assigns a version, while any are left */
    if (!type->tp_version_tag)
        return &unknown;
    meaning.version = type->tp_version_tag;
    meaning.name = Py_NewRef(name);
    Meaning *place = place_of(type, name);
    Py_XDECREF(place->name);
    *place = meaning;
    return place;
}

/* The result is valid until Python code runs. */
static inline const Meaning *meaning_of(PyTypeObject *type, PyObject *name) {
    const Meaning *place = place_of(type, name);
    return place->name == name && place->version == type->tp_version_tag ? place : learn(type, name);
}

static PyObject **slot_of(PyObject *object, const Meaning *meaning) {
    return (PyObject **)((char *)object + meaning->offset);
}

/* Return a module's variable or an enum's member, borrowed; NULL for any other attribute. */
static PyObject *global_of(PyObject *object, PyObject *name) {
    if (!PyUnicode_CheckExact(name))
        return NULL;
    if (PyModule_CheckExact(object))
        return PyDict_GetItemWithError(PyModule_GetDict(object), name);
    if (!PyType_Check(object) || _PyType_Lookup(Py_TYPE(object), name))
        return NULL;
    PyObject *found = _PyType_Lookup((PyTypeObject *)object, name);
    return found && Py_IS_TYPE(found, (PyTypeObject *)object) && !Py_TYPE(found)->tp_descr_get ? found : NULL;
}

PyObject *rafka_get_attribute(PyObject *object, PyObject *name) {
    const Meaning *meaning = meaning_of(Py_TYPE(object), name);
    PyObject *found;
    if (meaning->kind == SLOT)
        found = *slot_of(object, meaning);
    else if (meaning->kind == PROPERTY)
        return meaning->property->get(object, meaning->property->closure);
    else if (meaning->kind == CONSTANT)
        found = meaning->object;
    else
        found = global_of(object, name);
    return found ? Py_NewRef(found) : PyObject_GetAttr(object, name);
}

int rafka_set_attribute(PyObject *object, PyObject *name, PyObject *value) {
    if (value && Py_TYPE(object)->tp_setattro == PyObject_GenericSetAttr) {
        const Meaning *meaning = meaning_of(Py_TYPE(object), name);
        if (meaning->kind == SLOT) {
            PyObject **slot = slot_of(object, meaning);
            Py_XSETREF(*slot, Py_NewRef(value));
            return 0;
        }
        if (meaning->kind == PROPERTY && meaning->property->set)
            return meaning->property->set(object, value, meaning->property->closure);
    }
    return PyObject_SetAttr(object, name, value);
}

static PyObject *interned(PyObject **place, const char *text) {
    if (!*place && !(*place = PyUnicode_InternFromString(text)))
        Py_FatalError("out of memory");
    return *place;
}

/* Whether a call is `object.__new__(cls)` for a concrete slotted class, which only allocates. */
static int is_bare_new(PyObject *name, PyObject *const *args, Py_ssize_t count, PyObject *kwnames) {
    static PyObject *new_name;
    if (args[0] != (PyObject *)&PyBaseObject_Type || count != 2 || kwnames || !PyType_Check(args[1]))
        return 0;
    PyTypeObject *type = (PyTypeObject *)args[1];
    return name == interned(&new_name, "__new__") && type->tp_new == PyBaseObject_Type.tp_new && !has_dict(type) &&
           !(type->tp_flags & Py_TPFLAGS_IS_ABSTRACT);
}

typedef PyObject *(*FastMethod)(PyObject *, PyObject *const *, Py_ssize_t, PyObject *);
typedef PyObject *(*PositionalMethod)(PyObject *, PyObject *const *, Py_ssize_t);

PyObject *rafka_call_method(PyObject *name, PyObject *const *args, size_t nargsf, PyObject *kwnames) {
    const Meaning *meaning = meaning_of(Py_TYPE(args[0]), name);
    Py_ssize_t count = PyVectorcall_NARGS(nargsf);
    if (meaning->kind == C_METHOD) {
        PyMethodDef *method = meaning->c_method;
        if (method->ml_flags == (METH_FASTCALL | METH_KEYWORDS))
            return ((FastMethod)(void (*)(void))method->ml_meth)(args[0], args + 1, count - 1, kwnames);
        if (!kwnames && method->ml_flags == METH_FASTCALL)
            return ((PositionalMethod)(void (*)(void))method->ml_meth)(args[0], args + 1, count - 1);
        if (!kwnames && count <= 2 && method->ml_flags == (count == 2 ? METH_O : METH_NOARGS))
            return method->ml_meth(args[0], count == 2 ? args[1] : NULL);
    } else if (meaning->kind == METHOD) {
        PyObject *function = Py_NewRef(meaning->object);
        PyObject *result = PyObject_Vectorcall(function, args, count, kwnames);
        Py_DECREF(function);
        return result;
    } else if (is_bare_new(name, args, count, kwnames)) {
        return ((PyTypeObject *)args[1])->tp_alloc((PyTypeObject *)args[1], 0);
    }
    return PyObject_VectorcallMethod(name, args, nargsf, kwnames);
}

/* Make an instance of a slotted Python class, without the tuple and the dict of arguments that `type` would build. */
static Py_NO_INLINE PyObject *construct(PyTypeObject *type, PyObject *const *args, size_t nargsf, PyObject *kwnames) {
    static PyObject *init;
    Py_ssize_t count = PyVectorcall_NARGS(nargsf), total = count + (kwnames ? PyTuple_GET_SIZE(kwnames) : 0);
    const Meaning *meaning = meaning_of(type, interned(&init, "__init__"));
    if (meaning->kind != METHOD || total >= ARGUMENTS_MAX || (type->tp_flags & Py_TPFLAGS_IS_ABSTRACT))
        return PyObject_Vectorcall((PyObject *)type, args, nargsf, kwnames);
    PyObject *function = Py_NewRef(meaning->object), *arguments[ARGUMENTS_MAX];
    PyObject *self = arguments[0] = type->tp_alloc(type, 0);
    for (Py_ssize_t index = 0; index < total; index++)
        arguments[index + 1] = args[index];
    PyObject *result = self ? PyObject_Vectorcall(function, arguments, count + 1, kwnames) : NULL;
    Py_DECREF(function);
    if (result == NULL)
        Py_CLEAR(self);
    Py_XDECREF(result);
    return self;
}

/* Return a memoryview's buffer if it is a row of items with one format letter and size, otherwise NULL. */
static inline Py_buffer *row_of(PyObject *object, char code, Py_ssize_t size) {
    PyMemoryViewObject *view = (PyMemoryViewObject *)object;
    if (!PyMemoryView_Check(object) || (view->flags & _Py_MEMORYVIEW_RELEASED) ||
        (view->mbuf->flags & _Py_MANAGED_BUFFER_RELEASED))
        return NULL;
    Py_buffer *buffer = &view->view;
    int is_row = buffer->ndim == 1 && buffer->strides[0] == size && !buffer->suboffsets;
    return is_row && buffer->format[0] == code && !buffer->format[1] ? buffer : NULL;
}

Py_buffer *rafka_bytes_of_view(PyObject *object) {
    return row_of(object, 'B', 1);
}

/* Call a built-in class. `memoryview(data)`, `bytes(view)` and `str(view, "utf-8")` need no parser of arguments. */
static Py_NO_INLINE PyObject *convert(PyTypeObject *type, PyObject *const *args, size_t nargsf, PyObject *kwnames) {
    static PyObject *utf_8;
    Py_ssize_t count = PyVectorcall_NARGS(nargsf);
    Py_buffer *buffer = count && !kwnames ? rafka_bytes_of_view(args[0]) : NULL;
    if (count == 1 && !kwnames && type == &PyMemoryView_Type)
        return PyMemoryView_FromObject(args[0]);
    if (buffer && count == 1 && type == &PyBytes_Type)
        return PyBytes_FromStringAndSize(buffer->buf, buffer->len);
    if (buffer && count == 2 && type == &PyUnicode_Type && args[1] == interned(&utf_8, "utf-8"))
        return PyUnicode_DecodeUTF8(buffer->buf, buffer->len, NULL);
    return PyObject_Vectorcall((PyObject *)type, args, nargsf, kwnames);
}

/* Return a variable of one of CPython's own modules, and keep it in `place`. */
static PyObject *imported(PyObject **place, const char *module_name, const char *name) {
    if (!*place) {
        PyObject *module = PyImport_ImportModule(module_name);
        if (!module || !(*place = PyObject_GetAttrString(module, name)))
            Py_FatalError("the standard library is incomplete");
        Py_DECREF(module);
    }
    return *place;
}

static int is_array(PyObject *object) {
    static PyObject *array;
    return (PyObject *)Py_TYPE(object) == imported(&array, "array", "array");
}

/* Bisect an array of type "I" or "q" without an object for each comparison. Return -1 for any other call. */
static Py_NO_INLINE Py_ssize_t bisect(PyObject *function, PyObject *array, PyObject *number) {
    static PyObject *left, *right;
    int is_right = function == imported(&right, "bisect", "bisect_right"), overflow;
    if ((!is_right && function != imported(&left, "bisect", "bisect_left")) || !PyLong_CheckExact(number))
        return -1;
    long long wanted = PyLong_AsLongLongAndOverflow(number, &overflow);
    Py_buffer buffer;
    if (overflow || PyObject_GetBuffer(array, &buffer, PyBUF_FORMAT) < 0) {
        PyErr_Clear();
        return -1;
    }
    char code = buffer.format[0];
    Py_ssize_t low = 0, high = code == 'I' || code == 'q' ? buffer.len / buffer.itemsize : -1;
    while (low < high) {
        Py_ssize_t middle = low + (high - low) / 2;
        long long item = code == 'I' ? ((unsigned int *)buffer.buf)[middle] : ((long long *)buffer.buf)[middle];
        if (item < wanted || (is_right && item == wanted))
            low = middle + 1;
        else
            high = middle;
    }
    PyBuffer_Release(&buffer);
    return high;
}

PyObject *rafka_call(PyObject *callable, PyObject *const *args, size_t nargsf, PyObject *kwnames) {
    if (PyVectorcall_NARGS(nargsf) == 2 && !kwnames && is_array(args[0])) {
        Py_ssize_t index = bisect(callable, args[0], args[1]);
        if (index >= 0)
            return PyLong_FromSsize_t(index);
    }
    if (!Py_IS_TYPE(callable, &PyType_Type))
        return PyObject_Vectorcall(callable, args, nargsf, kwnames);
    PyTypeObject *type = (PyTypeObject *)callable;
    return (type->tp_new == PyBaseObject_Type.tp_new ? construct : convert)(type, args, nargsf, kwnames);
}

PyObject *rafka_bytearray_of(PyObject *object) {
    if (PyBytes_CheckExact(object))
        return PyByteArray_FromStringAndSize(PyBytes_AS_STRING(object), PyBytes_GET_SIZE(object));
    return PyByteArray_FromObject(object);
}

/* Return an index, or `absent` for None; -1 for a negative or unusual one. */
static Py_ssize_t index_of(PyObject *number, Py_ssize_t absent) {
    int overflow;
    if (number == Py_None)
        return absent;
    return PyLong_CheckExact(number) ? PyLong_AsLongAndOverflow(number, &overflow) : -1;
}

PyObject *rafka_get_item(PyObject *object, PyObject *key) {
    Py_buffer *buffer = rafka_bytes_of_view(object);
    if (buffer && PySlice_Check(key)) {
        PySliceObject *slice = (PySliceObject *)key;
        Py_ssize_t start = index_of(slice->start, 0), stop = index_of(slice->stop, buffer->len);
        if (slice->step == Py_None && 0 <= start && start <= stop && stop <= buffer->len) {
            PyObject *part = PyMemoryView_FromObject(object);
            if (part) {
                Py_buffer *cut = PyMemoryView_GET_BUFFER(part);
                cut->buf = (char *)cut->buf + start;
                cut->len = cut->shape[0] = stop - start;
            }
            return part;
        }
    } else if (buffer) {
        Py_ssize_t index = index_of(key, -1);
        if (0 <= index && index < buffer->len)
            return PyLong_FromLong(((unsigned char *)buffer->buf)[index]);
    } else if ((buffer = row_of(object, 'I', sizeof(unsigned int)))) {
        Py_ssize_t index = index_of(key, -1);
        unsigned int word;
        if (0 <= index && index < buffer->shape[0]) {
            memcpy(&word, (char *)buffer->buf + index * sizeof word, sizeof word);
            return PyLong_FromUnsignedLong(word);
        }
    } else if (!Py_TYPE(object)->tp_as_mapping || !Py_TYPE(object)->tp_as_mapping->mp_subscript /* a deque */ ||
               is_array(object)) {
        PySequenceMethods *sequence = Py_TYPE(object)->tp_as_sequence;
        Py_ssize_t index = index_of(key, -1);
        if (sequence && sequence->sq_item && index >= 0)
            return sequence->sq_item(object, index);
    }
    return PyObject_GetItem(object, key);
}

int rafka_is_instance(PyObject *object, PyObject *cls) {
    static PyObject *check, *class_name, *usual_check;
    if (!usual_check)
        usual_check = _PyType_Lookup(&PyType_Type, interned(&check, "__instancecheck__"));
    if (PyType_Check(cls) && (PyType_CheckExact(cls) || _PyType_Lookup(Py_TYPE(cls), check) == usual_check)) {
        if (PyObject_TypeCheck(object, (PyTypeObject *)cls))
            return 1;
        const Meaning *meaning = meaning_of(Py_TYPE(object), interned(&class_name, "__class__"));
        if (meaning->kind == PROPERTY && meaning->property == PyBaseObject_Type.tp_getset)
            return 0; /* it does not claim another class */
    }
    return PyObject_IsInstance(object, cls);
}

#ifdef __linux__
#define SYSCALL_WORDS 7

/* Store an int, None, or the content of a ctypes object of a word's size. Return -1 with an exception otherwise. */
static int read_word(PyObject *argument, long *word) {
    if (argument == Py_None)
        return 0;
    if (PyLong_Check(argument))
        return (*word = PyLong_AsLong(argument)) == -1 && PyErr_Occurred() ? -1 : 0;
    Py_buffer buffer;
    if (PyObject_GetBuffer(argument, &buffer, PyBUF_SIMPLE) < 0)
        return -1;
    int is_word = buffer.len == sizeof *word;
    if (is_word)
        memcpy(word, buffer.buf, sizeof *word);
    else
        PyErr_SetString(PyExc_TypeError, "an argument of a system call has the size of a pointer");
    PyBuffer_Release(&buffer);
    return is_word ? 0 : -1;
}

/* libc's `syscall` as ctypes calls it with `use_errno`: after a failure, `ctypes.get_errno()` has the reason. */
static PyObject *direct_syscall(PyObject *Py_UNUSED(self), PyObject *const *args, Py_ssize_t count) {
    long words[SYSCALL_WORDS] = {0}, result;
    int error;
    if (count < 1 || count > SYSCALL_WORDS)
        return PyErr_Format(PyExc_TypeError, "a system call has a number and at most %d arguments", SYSCALL_WORDS - 1);
    for (Py_ssize_t index = 0; index < count; index++)
        if (read_word(args[index], &words[index]) < 0)
            return NULL;
    Py_BEGIN_ALLOW_THREADS
    result = syscall(words[0], words[1], words[2], words[3], words[4], words[5], words[6]);
    error = errno;
    Py_END_ALLOW_THREADS
    if (result == -1) {
        static PyObject *ctypes;
        if (!ctypes && !(ctypes = PyImport_ImportModule("ctypes")))
            return NULL;
        PyObject *previous = PyObject_CallMethod(ctypes, "set_errno", "i", error);
        if (!previous)
            return NULL;
        Py_DECREF(previous);
    }
    return PyLong_FromLong(result);
}

/* Called through ctypes, once for each ring. */
PyObject *rafka_syscall_function(void) {
    static PyMethodDef definition = {"syscall", (PyCFunction)(void (*)(void))direct_syscall, METH_FASTCALL, NULL};
    return PyCFunction_New(&definition, NULL);
}
#endif
