/* Checked access to bytes, memoryviews and arrays, without temporary objects. */

/* The buffer of a live, contiguous memoryview with such items; NULL for any other object. */
INLINE Py_buffer *view_of(PyObject *data, char format, int size) {
    if (!PyMemoryView_Check(data)) return NULL;
    PyMemoryViewObject *memory = (PyMemoryViewObject *)data;
    if (memory->flags & _Py_MEMORYVIEW_RELEASED || memory->mbuf->flags & _Py_MANAGED_BUFFER_RELEASED) return NULL;
    Py_buffer *view = &memory->view;
    return view->ndim == 1 && view->strides[0] == size && !view->suboffsets && view->format[0] == format ? view : NULL;
}

INLINE Py_buffer *plain_view(PyObject *data) { return view_of(data, 'B', 1); }

OUTLINE PyObject *buffer_slice(PyObject *data, Py_ssize_t start, Py_ssize_t stop) {
    if (PyBytes_CheckExact(data)) {
        Py_ssize_t size = PySlice_AdjustIndices(Py_SIZE(data), &start, &stop, 1);
        return size == Py_SIZE(data) ? Py_NewRef(data) : PyBytes_FromStringAndSize(PyBytes_AS_STRING(data) + start, size);
    }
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

/* `bytes(data)` */
OUTLINE PyObject *copied_buffer(PyObject *data) {
    Py_buffer *view = plain_view(data);
    return view ? PyBytes_FromStringAndSize(view->buf, view->len) : PyObject_CallOneArg((PyObject *)&PyBytes_Type, data);
}

/* `first + second`, which would try the arithmetic slots first, and then acquire both buffers. */
OUTLINE PyObject *concatenate(PyObject *first, PyObject *second) {
    if (!PyBytes_CheckExact(first) || !PyBytes_CheckExact(second) || !Py_SIZE(first)) return PyNumber_Add(first, second);
    PyObject *joined = PyBytes_FromStringAndSize(NULL, Py_SIZE(first) + Py_SIZE(second));
    if (!joined) return NULL;
    memcpy(PyBytes_AS_STRING(joined), PyBytes_AS_STRING(first), Py_SIZE(first));
    memcpy(PyBytes_AS_STRING(joined) + Py_SIZE(first), PyBytes_AS_STRING(second), Py_SIZE(second));
    return joined;
}

/* `data += more` */
OUTLINE PyObject *extend_buffer(PyObject *data, PyObject *more) {
    if (!PyByteArray_CheckExact(data) || !PyBytes_CheckExact(more)) return PyNumber_InPlaceAdd(data, more);
    Py_ssize_t size = Py_SIZE(data);
    if (PyByteArray_Resize(data, size + Py_SIZE(more)) < 0) return NULL;
    memcpy(PyByteArray_AS_STRING(data) + size, PyBytes_AS_STRING(more), Py_SIZE(more));
    return Py_NewRef(data);
}

#if PY_VERSION_HEX < 0x030E0000
#define PyBytes_Join _PyBytes_Join
#endif

/* `b"".join(pieces)`, which would first acquire the buffer of every piece. */
OUTLINE PyObject *join_buffers(PyObject *separator, PyObject *pieces) {
    Py_ssize_t count = 0, size = 0;
    if (PyList_CheckExact(pieces) && !Py_SIZE(separator))
        for (; count < Py_SIZE(pieces); count++) {
            PyObject *piece = PyList_GET_ITEM(pieces, count);
            if (PyBytes_CheckExact(piece)) size += Py_SIZE(piece);
            else if (plain_view(piece)) size += PyMemoryView_GET_BUFFER(piece)->len;
            else break;
        }
    if (!size || count < Py_SIZE(pieces)) return PyBytes_Join(separator, pieces);
    if (count == 1 && PyBytes_CheckExact(PyList_GET_ITEM(pieces, 0))) return Py_NewRef(PyList_GET_ITEM(pieces, 0));
    PyObject *joined = PyBytes_FromStringAndSize(NULL, size); /* runs no code that could change the list */
    if (!joined) return NULL;
    char *end = PyBytes_AS_STRING(joined);
    for (Py_ssize_t index = 0; index < count; index++) {
        PyObject *piece = PyList_GET_ITEM(pieces, index);
        Py_buffer *view = PyBytes_CheckExact(piece) ? NULL : PyMemoryView_GET_BUFFER(piece);
        Py_ssize_t length = view ? view->len : Py_SIZE(piece);
        memcpy(end, view ? view->buf : PyBytes_AS_STRING(piece), length);
        end += length;
    }
    return joined;
}

/* The start of an `array.array`, as Cython's `cpython.array` declares it too. */
typedef struct { PyObject_VAR_HEAD void *items; Py_ssize_t allocated; void *item_type; } Array;

/* Empty arrays with the type codes "q" and "I", by which other such arrays are recognised. */
static Array *sample_of_longs, *sample_of_words;

static void keep_array_samples(PyObject *longs, PyObject *words) {
    sample_of_longs = (Array *)Py_NewRef(longs);
    sample_of_words = (Array *)Py_NewRef(words);
}

INLINE int is_array_like(PyObject *numbers, Array *sample) {
    return Py_TYPE(numbers) == Py_TYPE(sample) && ((Array *)numbers)->item_type == sample->item_type;
}

/* `array.append`, which would parse its argument twice with a format string. */
OUTLINE PyObject *append_number(PyObject *numbers, wide number) {
    Array *array = (Array *)numbers;
    int is_long = is_array_like(numbers, sample_of_longs) && number == (long long)number;
    int is_word = is_array_like(numbers, sample_of_words) && number == (unsigned)number;
    if (!(is_long || is_word) || Py_SIZE(array) >= array->allocated) {
        static PyObject *name;
        if (!name && !(name = PyUnicode_InternFromString("append"))) return NULL;
        PyObject *item = box(number), *result = item ? PyObject_CallMethodOneArg(numbers, name, item) : NULL;
        Py_XDECREF(item);
        return result;
    }
    if (is_long) ((long long *)array->items)[Py_SIZE(array)] = number;
    else ((unsigned *)array->items)[Py_SIZE(array)] = number;
    Py_SET_SIZE(array, Py_SIZE(array) + 1);
    Py_RETURN_NONE;
}

/* An item of a buffer or an array. */
OUTLINE wide number_at(PyObject *numbers, wide index) {
    if (is_array_like(numbers, sample_of_longs) && -Py_SIZE(numbers) <= index && index < Py_SIZE(numbers))
        return ((long long *)((Array *)numbers)->items)[(Py_ssize_t)index + (index < 0 ? Py_SIZE(numbers) : 0)];
    Py_buffer *words = view_of(numbers, 'I', sizeof(unsigned));
    if (words && 0 <= index && index < words->shape[0]) {
        unsigned word;
        memcpy(&word, (char *)words->buf + (size_t)index * sizeof word, sizeof word);
        return word;
    }
    Py_buffer *view = plain_view(numbers);
    if (view && (unsigned __int128)index < (size_t)view->len) return ((unsigned char *)view->buf)[(size_t)index];
    if (index != (Py_ssize_t)index) return fail(PyExc_IndexError, "index out of range");
    if (PyBytes_CheckExact(numbers) && (size_t)index < (size_t)Py_SIZE(numbers))
        return (unsigned char)PyBytes_AS_STRING(numbers)[(size_t)index];
    if (PyByteArray_CheckExact(numbers) && (size_t)index < (size_t)Py_SIZE(numbers))
        return (unsigned char)PyByteArray_AS_STRING(numbers)[(size_t)index];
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

/* Holds the address of a buffer that consists of plain bytes, and cannot change its size. Any other counts as empty. */
INLINE int pin(PyObject *data, Py_buffer *view) {
    if (PyBytes_CheckExact(data) || plain_view(data)) return PyObject_GetBuffer(data, view, PyBUF_SIMPLE);
    *view = (Py_buffer){0};
    return 0;
}

INLINE wide pinned_item(PyObject *data, Py_buffer *view, wide index) {
    if (USUALLY((unsigned __int128)index < (size_t)view->len)) return ((unsigned char *)view->buf)[(size_t)index];
    return number_at(data, index);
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
    if (plain && 0 <= position && position <= plain->len - size && (flags == PyBUF_SIMPLE || !plain->readonly)) {
        if (flags == PyBUF_SIMPLE) memcpy(raw, (char *)plain->buf + (size_t)position, size);
        else memcpy((char *)plain->buf + (size_t)position, raw, size);
        return 1;
    }
    if (flags == PyBUF_SIMPLE && PyBytes_CheckExact(data) && 0 <= position && position <= Py_SIZE(data) - size) {
        memcpy(raw, PyBytes_AS_STRING(data) + (size_t)position, size);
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
