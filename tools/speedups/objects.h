/* Cheaper forms of Python's operations on attributes and lists. */

/* What the last class that was met at one place in the code has under a name. A class gets a new version when it is
 * changed, so the descriptor need not be owned. */
typedef struct { unsigned version; int slot_offset; PyObject *name, *data_descriptor, *method; } AttributeCache;

OUTLINE void fill_cache(PyTypeObject *type, PyObject *name, AttributeCache *cache) {
    Py_XSETREF(cache->name, Py_NewRef(name));
    PyObject *descriptor = _PyType_Lookup(type, name);
    *cache = (AttributeCache){.version = type->tp_version_tag, .name = name};
    if (!descriptor || !cache->version || type->tp_getattro != PyObject_GenericGetAttr) return;
    PyTypeObject *kind = Py_TYPE(descriptor);
    int has_dict = type->tp_dictoffset || type->tp_flags & Py_TPFLAGS_MANAGED_DICT;
    if (kind->tp_flags & Py_TPFLAGS_METHOD_DESCRIPTOR && !has_dict) cache->method = descriptor;
    if (kind == &PyGetSetDescr_Type || kind == &PyProperty_Type) cache->data_descriptor = descriptor;
    if (kind == &PyMemberDescr_Type && PyType_IsSubtype(type, PyDescr_TYPE(descriptor))) {
        PyMemberDef *member = ((PyMemberDescrObject *)descriptor)->d_member;
        if (member->type == T_OBJECT_EX && !member->flags) cache->slot_offset = member->offset;
    }
}

INLINE void update_cache(PyObject *object, PyObject *name, AttributeCache *cache) {
    unsigned version = Py_TYPE(object)->tp_version_tag;
    if (!USUALLY(version && version == cache->version && name == cache->name)) fill_cache(Py_TYPE(object), name, cache);
}

#define SLOT (*(PyObject **)((char *)object + cache->slot_offset))

OUTLINE PyObject *get_cached(PyObject *object, PyObject *name, AttributeCache *cache) {
    update_cache(object, name, cache);
    if (USUALLY(cache->slot_offset && SLOT)) return Py_NewRef(SLOT);
    if (!cache->data_descriptor) return PyObject_GetAttr(object, name);
    PyObject *descriptor = Py_NewRef(cache->data_descriptor);
    PyObject *value = Py_TYPE(descriptor)->tp_descr_get(descriptor, object, (PyObject *)Py_TYPE(object));
    Py_DECREF(descriptor);
    return value;
}

OUTLINE int set_cached(PyObject *object, PyObject *name, PyObject *value, AttributeCache *cache) {
    update_cache(object, name, cache);
    if (!USUALLY(cache->slot_offset && value && Py_TYPE(object)->tp_setattro == PyObject_GenericSetAttr))
        return PyObject_SetAttr(object, name, value);
    Py_XSETREF(SLOT, Py_NewRef(value));
    return 0;
}

OUTLINE PyObject *call_cached(PyObject *name, PyObject *const *arguments, size_t flags, AttributeCache *cache) {
    update_cache(arguments[0], name, cache);
    if (!cache->method) return PyObject_VectorcallMethod(name, arguments, flags, NULL);
    PyObject *method = Py_NewRef(cache->method);
    PyObject *result = PyObject_Vectorcall(method, arguments, PyVectorcall_NARGS(flags), NULL);
    Py_DECREF(method);
    return result;
}

#define OWN_CACHE ({ static AttributeCache cache; &cache; })
#define get_attribute(object, name) get_cached(object, name, OWN_CACHE)
#define set_attribute(object, name, value) set_cached(object, name, value, OWN_CACHE)
#define call_method(name, arguments, flags) call_cached(name, arguments, flags, OWN_CACHE)

#define has_c_type(object, type) (USUALLY(((PyObject *)(object))->ob_type == (type)) || __Pyx_TypeTest(object, type))

/* A short list keeps its memory when it shrinks. Many lists get an item and lose it again for every batch. */
#define SHORT_LIST_ITEMS 16
#define CAPACITY(list) ((PyListObject *)list)->allocated

OUTLINE int append_item(PyObject *list, PyObject *item) {
    Py_ssize_t size = Py_SIZE(list);
    if (size >= CAPACITY(list)) return PyList_Append(list, item);
    Py_SET_SIZE(list, size + 1);
    PyList_SET_ITEM(list, size, Py_NewRef(item));
    return 0;
}

INLINE PyObject *take_last(PyObject *list) {
    PyObject *item = PyList_GET_ITEM(list, Py_SIZE(list) - 1);
    Py_SET_SIZE(list, Py_SIZE(list) - 1);
    return item;
}

#define pop_item(list) (Py_SIZE(list) && CAPACITY(list) <= SHORT_LIST_ITEMS ? take_last(list) : __Pyx_PyList_Pop(list))

OUTLINE PyObject *clear_list(PyObject *list) {
    if (!PyList_CheckExact(list)) return PyObject_CallMethod(list, "clear", NULL);
    if (CAPACITY(list) > SHORT_LIST_ITEMS && PyList_SetSlice(list, 0, Py_SIZE(list), NULL) < 0) return NULL;
    while (Py_SIZE(list)) Py_DECREF(take_last(list));
    Py_RETURN_NONE;
}

INLINE int has_class(PyObject *object, PyObject *cls) { return PyObject_TypeCheck(object, (PyTypeObject *)cls); }

OUTLINE PyObject *blank_instance(PyObject *cls) {
    if (PyType_Check(cls) && ((PyTypeObject *)cls)->tp_new == PyBaseObject_Type.tp_new)
        return ((PyTypeObject *)cls)->tp_alloc((PyTypeObject *)cls, 0);
    return PyObject_CallMethod(cls, "__new__", "O", cls);
}

/* The interpreter's own functions reach these sizes through two tables and a call, none of which is in a cache. */
#define HAS_PLAIN_SIZE(object) \
    (PyBytes_CheckExact(object) || PyTuple_CheckExact(object) || PyList_CheckExact(object) || \
     (sample_of_longs && Py_TYPE(object) == Py_TYPE(sample_of_longs)))

OUTLINE Py_ssize_t length_of(PyObject *object) {
    if (HAS_PLAIN_SIZE(object)) return Py_SIZE(object);
    Py_buffer *view = plain_view(object);
    return view ? view->len : PyObject_Size(object);
}

OUTLINE int is_true(PyObject *object) {
    if (object == Py_True || object == Py_False || object == Py_None) return object == Py_True;
    if (HAS_PLAIN_SIZE(object)) return Py_SIZE(object) > 0;
    return PyDict_CheckExact(object) ? PyDict_GET_SIZE(object) > 0 : PyObject_IsTrue(object);
}
