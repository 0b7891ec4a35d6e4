/* Shows the compiled classes and functions to the interpreter, and the modules' names to compiled code. */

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

INLINE PyObject *constant_of(int module, PyObject *name, PyObject **cache) {
    if (!USUALLY(*cache)) *cache = global_of(module, name);
    return Py_XNewRef(*cache);
}

/* Replaces Cython's entry in a traceback by one with the Python module, function and line. */
OUTLINE COLD void add_frame(const char *c_name, int c_line, int line, const char *file) {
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
    cls->tp_vectorcall = NULL; /* on newer Pythons, Cython sets a constructor that skips an __init__ added later */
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
