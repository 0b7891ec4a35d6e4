/* What the generated module needs besides Cython's own runtime. Nothing here knows Kafka or makes a decision. */

#include <Python.h>
#include <frameobject.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <structmember.h>

#define INLINE static inline __attribute__((always_inline))
#define OUTLINE static __attribute__((noinline))

/* Expanding these macros in thousands of places would take a third of the compiler's time. */
OUTLINE void release(PyObject *object) { Py_XDECREF(object); }
#undef Py_DECREF
#undef Py_XDECREF
#define Py_DECREF(object) release((PyObject *)(object))
#define Py_XDECREF(object) release((PyObject *)(object))

/* ---- integers ---------------------------------------------------------------------------------------------------- */

/* The C type of `int`. Any 64-bit number from the wire or from a setting fits, even in nanoseconds, so that compiled
 * code computes what Python does. Conversions, products and shifts are limited to WIDE_BITS. A sum could therefore
 * overflow only after billions of additions of numbers that large, and needs no check. */
typedef __int128 wide;
#define WIDE_BITS 96

OUTLINE int fail(PyObject *type, const char *message) {
    PyErr_SetString(type, message);
    return -1;
}

INLINE int fits(wide number) { return number >> WIDE_BITS == number >> 127; }
INLINE wide overflow(void) { return fail(PyExc_OverflowError, "an integer is too large for compiled code"); }
INLINE wide minimum(wide first, wide second) { return second < first ? second : first; }
INLINE wide maximum(wide first, wide second) { return second > first ? second : first; }
OUTLINE Py_ssize_t clamped(wide index) { return maximum(minimum(index, PY_SSIZE_T_MAX), -PY_SSIZE_T_MAX); }

INLINE wide bit_length(wide number) {
    unsigned __int128 size = number < 0 ? -number : number;
    return size >> 64 ? 128 - __builtin_clzll(size >> 64) : size ? 64 - __builtin_clzll(size) : 0;
}

OUTLINE wide multiply(wide first, wide second) {
    if (first == (int)first && second == (int)second) return (long long)first * (long long)second;
    return bit_length(first) + bit_length(second) > WIDE_BITS ? overflow() : first * second;
}

INLINE wide shift_right(wide number, wide count) {
    return count < 0 ? fail(PyExc_ValueError, "negative shift count") : number >> (int)minimum(count, 127);
}

INLINE wide shift_left(wide number, wide count) {
    if (count < 0) return fail(PyExc_ValueError, "negative shift count");
    if (count > WIDE_BITS || number >> (WIDE_BITS - (int)count) != number >> 127) return number ? overflow() : 0;
    return (wide)((unsigned __int128)number << (int)count);
}

OUTLINE PyObject *box_huge(wide number) {
    unsigned __int128 size = number < 0 ? -number : number;
    char digits[40];
    snprintf(digits, sizeof digits, "%s%llx%016llx", number < 0 ? "-" : "", (unsigned long long)(size >> 64),
             (unsigned long long)size);
    return PyLong_FromString(digits, NULL, 16);
}

OUTLINE PyObject *box(wide number) {
    if (number == (long long)number) return PyLong_FromLongLong(number);
    return number >> 64 ? box_huge(number) : PyLong_FromUnsignedLongLong(number);
}

OUTLINE wide unbox_huge(PyObject *number) {
    PyObject *count = PyLong_FromLong(64), *high_half = count ? PyNumber_Rshift(number, count) : NULL;
    long long high = high_half ? PyLong_AsLongLong(high_half) : -1;
    Py_XDECREF(count);
    Py_XDECREF(high_half);
    if (high == -1 && PyErr_Occurred()) return -1;
    wide result = (wide)((unsigned __int128)high << 64 | PyLong_AsUnsignedLongLongMask(number));
    return fits(result) ? result : overflow();
}

OUTLINE wide unbox(PyObject *number) {
#if PY_VERSION_HEX < 0x030C0000
    if (PyLong_CheckExact(number) && (size_t)(Py_SIZE(number) + 1) <= 2)
        return Py_SIZE(number) ? Py_SIZE(number) * (long)((PyLongObject *)number)->ob_digit[0] : 0;
#else
    if (PyLong_CheckExact(number) && PyUnstable_Long_IsCompact((PyLongObject *)number))
        return PyUnstable_Long_CompactValue((PyLongObject *)number);
#endif
    int is_huge;
    long long result = PyLong_AsLongLongAndOverflow(number, &is_huge);
    return is_huge ? unbox_huge(number) : result;
}

/* ---- buffers ----------------------------------------------------------------------------------------------------- */

INLINE int pin(PyObject *data, Py_buffer *view) { return PyObject_GetBuffer(data, view, PyBUF_SIMPLE); }

INLINE int pinned_byte(Py_buffer *view, wide index) {
    if (__builtin_expect((unsigned __int128)index >= (size_t)view->len, 0)) {
        if (index >= 0 || index < -view->len) return fail(PyExc_IndexError, "index out of range");
        index += view->len;
    }
    return ((unsigned char *)view->buf)[(size_t)index];
}

/* The bytes of a live, contiguous memoryview of unsigned bytes; NULL for any other object. */
INLINE Py_buffer *plain_view(PyObject *data) {
    if (!PyMemoryView_Check(data)) return NULL;
    PyMemoryViewObject *memory = (PyMemoryViewObject *)data;
    if (memory->flags & _Py_MEMORYVIEW_RELEASED || memory->mbuf->flags & _Py_MANAGED_BUFFER_RELEASED) return NULL;
    Py_buffer *view = &memory->view;
    return view->ndim == 1 && view->strides[0] == 1 && !view->suboffsets && view->format[0] == 'B' ? view : NULL;
}

OUTLINE PyObject *buffer_slice(PyObject *data, Py_ssize_t start, Py_ssize_t stop) {
    Py_buffer *view = plain_view(data);
    if (!view) return PySequence_GetSlice(data, start, stop);
    Py_ssize_t length = PySlice_AdjustIndices(view->len, &start, &stop, 1);
    PyObject *slice = PyMemoryView_FromObject(data);
    if (!slice) return NULL;
    view = PyMemoryView_GET_BUFFER(slice);
    view->buf = (char *)view->buf + start;
    view->len = view->shape[0] = length;
    return slice;
}

/* `bytes(data[start:stop])` */
OUTLINE PyObject *copied_slice(PyObject *data, Py_ssize_t start, Py_ssize_t stop) {
    Py_buffer *view = plain_view(data);
    if (view) {
        Py_ssize_t length = PySlice_AdjustIndices(view->len, &start, &stop, 1);
        return PyBytes_FromStringAndSize((char *)view->buf + start, length);
    }
    PyObject *slice = PySequence_GetSlice(data, start, stop), *copy = slice ? PyBytes_FromObject(slice) : NULL;
    Py_XDECREF(slice);
    return copy;
}

/* The start of an `array.array`, as Cython's `cpython.array` declares it too. */
typedef struct { PyObject_VAR_HEAD char *items; Py_ssize_t allocated; } Array;

/* `array.append`, which would parse its argument twice with a format string. */
OUTLINE PyObject *append_number(PyObject *numbers, wide number) {
    static PyTypeObject *array_type;
    if (!array_type && !strcmp(Py_TYPE(numbers)->tp_name, "array.array"))
        array_type = (PyTypeObject *)Py_NewRef(Py_TYPE(numbers));
    if (Py_IS_TYPE(numbers, array_type)) {
        Array *array = (Array *)numbers;
        Py_buffer view;
        if (PyObject_GetBuffer(numbers, &view, PyBUF_FORMAT) < 0) return NULL;
        int is_in_range = *view.format == 'q' ? number == (long long)number : *view.format == 'I' && number == (unsigned)number;
        int can_store = is_in_range && view.buf == array->items && Py_SIZE(array) < array->allocated;
        if (can_store) memcpy(array->items + view.len, &number, view.itemsize);
        PyBuffer_Release(&view);
        if (can_store) {
            Py_SET_SIZE(array, Py_SIZE(array) + 1);
            Py_RETURN_NONE;
        }
    }
    return PyObject_CallMethod(numbers, "append", "N", box(number));
}

/* An item of a buffer or an array. */
OUTLINE wide number_at(PyObject *numbers, wide index) {
    Py_buffer *view = plain_view(numbers);
    if (view) return pinned_byte(view, index);
    if (index != (Py_ssize_t)index) return fail(PyExc_IndexError, "index out of range");
    if (PyBytes_CheckExact(numbers) && (size_t)index < (size_t)Py_SIZE(numbers))
        return (unsigned char)PyBytes_AS_STRING(numbers)[(size_t)index];
    if (index < 0) { /* a memoryview would add its length a second time */
        Py_ssize_t length = PySequence_Size(numbers);
        if (length < 0) return -1;
        if ((index += length) < 0) return fail(PyExc_IndexError, "index out of range");
    }
    PyObject *item = PySequence_GetItem(numbers, index);
    if (!item) return -1;
    wide number = unbox(item);
    Py_DECREF(item);
    return number;
}

OUTLINE int starts_with(PyObject *data, PyObject *word, wide position) {
    if (PyBytes_CheckExact(data) && PyBytes_CheckExact(word) && position >= 0)
        return position <= Py_SIZE(data) - Py_SIZE(word) &&
               !memcmp(PyBytes_AS_STRING(data) + (size_t)position, PyBytes_AS_STRING(word), Py_SIZE(word));
    PyObject *name = PyUnicode_InternFromString("startswith"), *start = name ? box(position) : NULL;
    PyObject *result = start ? PyObject_CallMethodObjArgs(data, name, word, start, NULL) : NULL;
    Py_XDECREF(name);
    Py_XDECREF(start);
    int truth = result ? PyObject_IsTrue(result) : -1;
    Py_XDECREF(result);
    return truth;
}

/* `copy` and `store_number` return whether they succeeded. They leave the exception to the module `struct`. */
OUTLINE int copy(PyObject *data, wide position, unsigned char *raw, int size, int flags) {
    Py_buffer view, *plain = plain_view(data);
    if (plain && flags == PyBUF_SIMPLE && 0 <= position && position <= plain->len - size) {
        memcpy(raw, (char *)plain->buf + (size_t)position, size);
        return 1;
    }
    if (PyObject_GetBuffer(data, &view, flags) < 0) {
        PyErr_Clear();
        return 0;
    }
    if (position < 0) position += view.len;
    int is_inside = position >= 0 && position <= view.len - size;
    if (is_inside && flags == PyBUF_WRITABLE) memcpy((char *)view.buf + (size_t)position, raw, size);
    else if (is_inside) memcpy(raw, (char *)view.buf + (size_t)position, size);
    PyBuffer_Release(&view);
    return is_inside;
}

#define copy_from(data, position, raw, size) copy(data, position, raw, size, PyBUF_SIMPLE)
#define copy_into(data, position, raw, size) copy(data, position, raw, size, PyBUF_WRITABLE)

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error "the C module needs a little-endian processor"
#endif

INLINE wide load_number(unsigned char *raw, int size, int is_signed, int is_big_endian) {
    uint64_t bits = 0;
    int unused = 64 - 8 * size;
    memcpy(&bits, raw, size);
    bits = is_big_endian ? __builtin_bswap64(bits) : bits << unused;
    return is_signed ? (wide)((int64_t)bits >> unused) : (wide)(bits >> unused);
}

INLINE int store_number(unsigned char *raw, int size, int is_signed, int is_big_endian, wide number) {
    wide lowest = is_signed ? -((wide)1 << (8 * size - 1)) : 0;
    if ((number - lowest) >> 8 * size) return 0;
    uint64_t bits = is_big_endian ? __builtin_bswap64((uint64_t)number << (64 - 8 * size)) : (uint64_t)number;
    memcpy(raw, &bits, size);
    return 1;
}

/* ---- objects of classes that are not hot ------------------------------------------------------------------------- */

/* Where the last class that was met keeps a field. The offset is 0 if the field is not a plain slot. */
typedef struct { PyTypeObject *type; Py_ssize_t offset; } SlotCache;

OUTLINE void fill_cache(PyTypeObject *type, PyObject *name, SlotCache *cache) {
    PyObject *descriptor = _PyType_Lookup(type, name);
    cache->offset = 0;
    if (descriptor && Py_IS_TYPE(descriptor, &PyMemberDescr_Type) && type->tp_getattro == PyObject_GenericGetAttr &&
        type->tp_setattro == PyObject_GenericSetAttr) {
        PyMemberDef *member = ((PyMemberDescrObject *)descriptor)->d_member;
        if (member->type == T_OBJECT_EX && !member->flags) cache->offset = member->offset;
    }
    Py_INCREF(type);
    Py_XSETREF(cache->type, type);
}

INLINE PyObject **slot_of(PyObject *object, PyObject *name, SlotCache *cache) {
    if (Py_TYPE(object) != cache->type) fill_cache(Py_TYPE(object), name, cache);
    return cache->offset ? (PyObject **)((char *)object + cache->offset) : NULL;
}

OUTLINE PyObject *get_slot(PyObject *object, PyObject *name, SlotCache *cache) {
    PyObject **slot = slot_of(object, name, cache);
    return slot && *slot ? Py_NewRef(*slot) : PyObject_GetAttr(object, name);
}

OUTLINE int set_slot(PyObject *value, PyObject *object, PyObject *name, SlotCache *cache) {
    PyObject **slot = slot_of(object, name, cache);
    if (!slot) return PyObject_SetAttr(object, name, value);
    Py_XSETREF(*slot, Py_NewRef(value));
    return 0;
}

INLINE int has_class(PyObject *object, PyObject *cls) { return PyObject_TypeCheck(object, (PyTypeObject *)cls); }

OUTLINE PyObject *blank_instance(PyObject *cls) {
    if (PyType_Check(cls) && ((PyTypeObject *)cls)->tp_new == PyBaseObject_Type.tp_new)
        return ((PyTypeObject *)cls)->tp_alloc((PyTypeObject *)cls, 0);
    return PyObject_CallMethod(cls, "__new__", "O", cls);
}

/* ---- the tables of library.py, each of which ends with a row of zeros -------------------------------------------- */

typedef struct { const char *name; PyObject *globals; } ModuleRow;
typedef struct { const char *c_name, *name; PyObject *(*enter)(PyObject **); int parameter_count; } FunctionRow;
typedef struct { const char *owner, *name, *c_type; size_t offset; PyTypeObject *type; PyGetSetDef access; } FieldRow;
typedef struct { int line; short module, python_line, function; } LineRow;
extern ModuleRow module_rows[];
extern FunctionRow function_rows[];
extern FieldRow field_rows[];
extern LineRow line_rows[];

/* ---- modules ----------------------------------------------------------------------------------------------------- */

static int register_globals(const char *name, PyObject *globals) {
    for (ModuleRow *row = module_rows; row->name; row++)
        if (!strcmp(row->name, name)) Py_XSETREF(row->globals, Py_NewRef(globals));
    return 0;
}

OUTLINE PyObject *global_of(int module, PyObject *name) {
    PyObject *globals = module_rows[module].globals;
    PyObject *value = globals ? PyDict_GetItemWithError(globals, name) : NULL;
    return value ? Py_NewRef(value) : PyErr_Format(PyExc_NameError, "name %R is not defined", name);
}

OUTLINE PyObject *constant_of(int module, PyObject *name, PyObject **cache) {
    if (!*cache) *cache = global_of(module, name);
    return Py_XNewRef(*cache);
}

/* Replaces Cython's entry in a traceback by one with the Python module, function and line. */
OUTLINE void add_frame(const char *c_name, int c_line, int line, const char *file) {
    static int row_count;
    while (line_rows[row_count].line) row_count++;
    int index = line - line_rows[0].line; /* the rows are consecutive lines */
    if (index < 0 || index >= row_count) return;
    LineRow *row = &line_rows[index];
    PyObject *globals = module_rows[row->module].globals;
    if (!globals) return;
    PyObject *type, *error, *traceback;
    PyErr_Fetch(&type, &error, &traceback);
    PyObject *path = PyDict_GetItemString(globals, "__file__");
    const char *path_text = path ? PyUnicode_AsUTF8(path) : NULL;
    const char *name = row->function < 0 ? "__init__" : function_rows[row->function].name;
    PyErr_Clear();
    PyCodeObject *code = PyCode_NewEmpty(path_text ? path_text : file, name, row->python_line);
    PyFrameObject *frame = code ? PyFrame_New(PyThreadState_Get(), code, globals, NULL) : NULL;
    PyErr_Restore(type, error, traceback);
    if (frame) PyTraceBack_Here(frame);
    Py_XDECREF(code);
    Py_XDECREF(frame);
}

/* ---- fields of hot classes, as the interpreter sees them --------------------------------------------------------- */

#define FIELD(c_type) (*(c_type *)((char *)object + ((FieldRow *)row)->offset))

static PyObject *get_wide(PyObject *object, void *row) { return box(FIELD(wide)); }
static PyObject *get_bint(PyObject *object, void *row) { return PyBool_FromLong(FIELD(int)); }
static PyObject *get_object(PyObject *object, void *row) { return Py_NewRef(FIELD(PyObject *)); }

/* Compiled code would bypass the methods of a subclass of list or dict. */
static int suits(PyObject *value, PyTypeObject *type) {
    int must_be_exact = type == &PyList_Type || type == &PyDict_Type;
    return type == &PyBaseObject_Type || (must_be_exact ? Py_IS_TYPE(value, type) : PyObject_TypeCheck(value, type));
}

static int set_field(PyObject *object, PyObject *value, void *row) {
    FieldRow *field = row;
    if (!value) return fail(PyExc_AttributeError, "a field of a compiled class cannot be deleted");
    if (field->access.get == get_wide) {
        wide number = unbox(value);
        if (number == -1 && PyErr_Occurred()) return -1;
        FIELD(wide) = number;
    } else if (field->access.get == get_bint) {
        int truth = PyObject_IsTrue(value);
        if (truth < 0) return -1;
        FIELD(int) = truth;
    } else if (value == Py_None || suits(value, field->type)) {
        Py_SETREF(FIELD(PyObject *), Py_NewRef(value));
    } else {
        PyErr_Format(PyExc_TypeError, "%s must be a %s, not %s", field->name, field->type->tp_name,
                     Py_TYPE(value)->tp_name);
        return -1;
    }
    return 0;
}

/* Gives a class a descriptor for each of its fields, and returns their names. `types` has the classes by name. */
static PyObject *expose_fields(const char *c_name, PyObject *types) {
    PyTypeObject *cls = (PyTypeObject *)PyDict_GetItemString(types, c_name);
    if (!cls) return PyErr_Format(PyExc_LookupError, "%s is not compiled", c_name);
    cls->tp_flags &= ~Py_TPFLAGS_IMMUTABLETYPE;
    PyObject *names = PyList_New(0);
    for (FieldRow *row = field_rows; names && row->owner; row++) {
        if (strcmp(row->owner, c_name)) continue;
        row->type = (PyTypeObject *)PyDict_GetItemString(types, row->c_type);
        getter get = row->type ? get_object : strcmp(row->c_type, "wide") ? get_bint : get_wide;
        row->access = (PyGetSetDef){row->name, get, set_field, NULL, row};
        PyObject *descriptor = PyDescr_NewGetSet(cls, &row->access);
        if (!descriptor || PyObject_SetAttrString((PyObject *)cls, row->name, descriptor) < 0 ||
            PyList_Append(names, PyDescr_NAME(descriptor)) < 0)
            Py_CLEAR(names);
        Py_XDECREF(descriptor);
    }
    return names;
}

/* ---- hot functions, as the interpreter sees them ----------------------------------------------------------------- */

#define PARAMETERS_MAX 16
static int is_interpreted;

/* Stands in for a Python function, which supplies its attributes, and takes the calls whose arguments need sorting.
   `names` has the names of the parameters if some are keyword-only, and is NULL otherwise. */
typedef struct { PyObject_HEAD vectorcallfunc call; FunctionRow *row; PyObject *function, *names; } Entry;

/* Whether a call's keywords are exactly the keyword-only parameters, in their order. */
static int are_in_order(Entry *entry, Py_ssize_t count, PyObject *keywords) {
    PyCodeObject *code = (PyCodeObject *)PyFunction_GET_CODE(entry->function);
    if (!entry->names || count != code->co_argcount || count + Py_SIZE(keywords) != entry->row->parameter_count) return 0;
    for (Py_ssize_t index = 0; index < Py_SIZE(keywords); index++)
        if (PyTuple_GET_ITEM(keywords, index) != PyTuple_GET_ITEM(entry->names, count + index)) return 0;
    return 1;
}

static PyObject *call_entry(PyObject *self, PyObject *const *arguments, size_t flags, PyObject *keywords) {
    Entry *entry = (Entry *)self;
    Py_ssize_t count = PyVectorcall_NARGS(flags), missing = entry->row->parameter_count - count;
    if (!is_interpreted && keywords && are_in_order(entry, count, keywords)) return entry->row->enter((PyObject **)arguments);
    if (!is_interpreted && !keywords && !entry->names) {
        if (!missing) return entry->row->enter((PyObject **)arguments);
        PyObject *defaults = PyFunction_GET_DEFAULTS(entry->function), *all[PARAMETERS_MAX];
        if (defaults && 0 < missing && missing <= Py_SIZE(defaults) && count + missing <= PARAMETERS_MAX) {
            for (Py_ssize_t index = 0; index < count + missing; index++)
                all[index] = index < count ? arguments[index]
                                           : PyTuple_GET_ITEM(defaults, Py_SIZE(defaults) - missing + index - count);
            return entry->row->enter(all);
        }
    }
    return PyObject_Vectorcall(entry->function, arguments, flags, keywords);
}

static PyObject *bind_entry(PyObject *self, PyObject *instance, PyObject *cls) {
    return instance && instance != Py_None ? PyMethod_New(self, instance) : Py_NewRef(self);
}

static PyObject *entry_attribute(PyObject *self, PyObject *name) {
    PyObject *function = ((Entry *)self)->function;
    if (!PyUnicode_CompareWithASCIIString(name, "__wrapped__")) return Py_NewRef(function);
    if (!PyUnicode_CompareWithASCIIString(name, "__reduce_ex__")) return PyObject_GenericGetAttr(self, name);
    return PyObject_GetAttr(function, name);
}

/* A function is pickled and copied by its name. */
static PyObject *reduce_entry(PyObject *self, PyObject *protocol) { return PyObject_GetAttrString(self, "__qualname__"); }

static void free_entry(PyObject *self) {
    Py_DECREF(((Entry *)self)->function);
    Py_XDECREF(((Entry *)self)->names);
    PyObject_Free(self);
}

static PyMethodDef entry_methods[] = {{"__reduce_ex__", reduce_entry, METH_O}, {0}};
static PyTypeObject entry_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "rafka._speedups.compiled_function",
    .tp_basicsize = sizeof(Entry),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_VECTORCALL | Py_TPFLAGS_METHOD_DESCRIPTOR,
    .tp_vectorcall_offset = offsetof(Entry, call),
    .tp_call = PyVectorcall_Call,
    .tp_descr_get = bind_entry,
    .tp_getattro = entry_attribute,
    .tp_methods = entry_methods,
    .tp_dealloc = free_entry,
};

static PyObject *new_entry(const char *c_name, PyObject *function) {
    FunctionRow *row = function_rows;
    while (row->c_name && strcmp(row->c_name, c_name)) row++;
    if (!row->c_name || !PyFunction_Check(function)) return PyErr_Format(PyExc_LookupError, "%s is not compiled", c_name);
    Entry *entry = PyType_Ready(&entry_type) < 0 ? NULL : PyObject_New(Entry, &entry_type);
    if (!entry) return NULL;
    entry->call = call_entry;
    entry->row = row;
    entry->function = Py_NewRef(function);
    PyCodeObject *code = (PyCodeObject *)PyFunction_GET_CODE(function);
    entry->names = NULL;
    if (code->co_kwonlyargcount && !(entry->names = PyCode_GetVarnames(code))) Py_CLEAR(entry);
    return (PyObject *)entry;
}
