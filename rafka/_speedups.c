/* Twins of the Python functions that are marked with `has_c_twin` (speedups.py), which document them.
 *
 * They read bytes that come from the network, so every read is checked against the end of the buffer.
 * Unlike their twins, they do not count a negative start from the end: they find nothing there.
 * Only the stable ABI is used: one build serves every Python from 3.11 on. */

#define Py_LIMITED_API 0x030B0000
#include <Python.h>
#include <stdint.h>

#define VERSION 3
#define UNUSUAL (-1)
#define UNREAD 0
#define NULL_FIELD 1 /* the zigzag varint of -1 */
#define VARINT_BITS_MAX 35

/* A position may lie beyond the end; the next read then fails. */
typedef struct {
    const unsigned char *data;
    int64_t at, size;
} Cursor;

/* Read a varint without undoing its zigzag. Return 0 if it is cut off or has more than five bytes. */
static inline int read_varint(Cursor *cursor, int64_t *number) {
    *number = 0;
    for (int shift = 0; shift < VARINT_BITS_MAX && cursor->at < cursor->size; shift += 7) {
        int64_t byte = cursor->data[cursor->at++];
        *number |= (byte & 0x7F) << shift;
        if (byte < 0x80)
            return 1;
    }
    return 0;
}

/* The caller has checked that the buffer has these bytes. */
static inline uint64_t big_endian(const unsigned char *bytes, int size) {
    uint64_t number = 0;
    for (int index = 0; index < size; index++)
        number = number << 8 | bytes[index];
    return number;
}

static inline int read_int32(Cursor *cursor, int64_t *number) {
    if (cursor->at + 4 > cursor->size)
        return 0;
    *number = (int32_t)big_endian(cursor->data + cursor->at, 4);
    cursor->at += 4;
    return 1;
}

/* Convert `count` arguments. Return 0 with an exception if one is no integer.
 * A number beyond 64 bits becomes the nearest that fits, which compares alike with every number in a buffer. */
static int read_arguments(PyObject *const *arguments, int count, int64_t *numbers) {
    for (int index = 0; index < count; index++) {
        int overflow;
        numbers[index] = PyLong_AsLongLongAndOverflow(arguments[index], &overflow);
        if (overflow)
            numbers[index] = overflow > 0 ? INT64_MAX : INT64_MIN;
        else if (numbers[index] == -1 && PyErr_Occurred())
            return 0;
    }
    return 1;
}

static int has_arguments(Py_ssize_t given, Py_ssize_t needed) {
    if (given != needed)
        PyErr_Format(PyExc_TypeError, "expected %zd arguments, got %zd", needed, given);
    return given == needed;
}

/* ---- core/record/scan.py ---------------------------------------------------------------------------------- */

static inline int skip_field(Cursor *cursor, int may_be_null) {
    int64_t length;
    if (!read_varint(cursor, &length))
        return 0;
    cursor->at += length >> 1;
    return !(length & 1) || (may_be_null && length == NULL_FIELD);
}

static int64_t scan_records(Cursor *cursor, int64_t count, int64_t latest, int64_t items_max, int needs_keys) {
    int64_t items = count;
    int has_latest = 0;
    if (count > items_max || count > cursor->size)
        return UNUSUAL;
    for (int64_t index = 0; index < count; index++) {
        int64_t size, time, delta, headers;
        if (!read_varint(cursor, &size) || (size & 1))
            return UNUSUAL;
        int64_t end = cursor->at + (size >> 1);
        cursor->at++; /* the attributes */
        if (!read_varint(cursor, &time) || !read_varint(cursor, &delta) || !skip_field(cursor, !needs_keys) ||
            !skip_field(cursor, 1) || !read_varint(cursor, &headers))
            return UNUSUAL;
        time = (time >> 1) ^ -(time & 1);
        has_latest |= time == latest;
        items += headers >> 1;
        if (time > latest || delta != 2 * index || (headers & 1) || items > items_max)
            return UNUSUAL;
        for (; headers; headers -= 2)
            if (!skip_field(cursor, 0) || !skip_field(cursor, 1))
                return UNUSUAL;
        if (cursor->at != end)
            return UNUSUAL;
    }
    return has_latest && cursor->at == cursor->size ? items : UNUSUAL;
}

static PyObject *count_items(PyObject *module, PyObject *const *arguments, Py_ssize_t argument_count) {
    enum { START, COUNT, LATEST, ITEMS_MAX, NEEDS_KEYS, NUMBERS };
    int64_t numbers[NUMBERS], items = UNUSUAL;
    Py_buffer buffer;
    if (!has_arguments(argument_count, 1 + NUMBERS) || !read_arguments(arguments + 1, NUMBERS, numbers) ||
        PyObject_GetBuffer(arguments[0], &buffer, PyBUF_SIMPLE) < 0)
        return NULL;
    Cursor cursor = {buffer.buf, numbers[START], buffer.len};
    if (0 <= cursor.at && cursor.at <= cursor.size)
        items = scan_records(&cursor, numbers[COUNT], numbers[LATEST], numbers[ITEMS_MAX], numbers[NEEDS_KEYS] != 0);
    PyBuffer_Release(&buffer);
    return PyLong_FromLongLong(items);
}

/* The positions of the header's fields, and its constants; see core/record/batch.py. */
enum { LENGTH_AT = 8, MAGIC_AT = 16, ATTRIBUTES_AT = 21, LAST_DELTA_AT = 23, BASE_TIME_AT = 27, MAX_TIME_AT = 35 };
enum { PRODUCER_AT = 43, SEQUENCE_AT = 53, COUNT_AT = 57 };
enum { HEADER_BYTES = 61, LENGTH_OVERHEAD = 12, MAGIC = 2, ZSTD = 4 };

static int64_t scan_header_and_records(Cursor *cursor, int64_t timestamp_max, int64_t items_max, int needs_keys) {
    const unsigned char *header = cursor->data;
    uint64_t attributes = big_endian(header + ATTRIBUTES_AT, 2);
    int64_t length = (int32_t)big_endian(header + LENGTH_AT, 4), count = (int32_t)big_endian(header + COUNT_AT, 4);
    int64_t last_delta = (int32_t)big_endian(header + LAST_DELTA_AT, 4);
    int64_t base_time = (int64_t)big_endian(header + BASE_TIME_AT, 8);
    int64_t max_time = (int64_t)big_endian(header + MAX_TIME_AT, 8);
    int lacks_sequence = header[PRODUCER_AT] < 0x80 && header[SEQUENCE_AT] >= 0x80; /* these bytes have the signs */
    if (header[MAGIC_AT] != MAGIC || length + LENGTH_OVERHEAD != cursor->size || big_endian(header, 8) != 0 ||
        attributes > ZSTD || count <= 0 || count != last_delta + 1 || lacks_sequence || max_time > timestamp_max ||
        !(base_time == max_time || (base_time < max_time && count > 1)))
        return UNUSUAL;
    if (attributes || base_time < 0)
        return UNREAD;
    int64_t items = scan_records(cursor, count, max_time - base_time, items_max, needs_keys);
    return items == UNUSUAL ? UNREAD : items;
}

static PyObject *scan_batch(PyObject *module, PyObject *const *arguments, Py_ssize_t argument_count) {
    enum { BYTES_MAX, TIMESTAMP_MAX, ITEMS_MAX, NEEDS_KEYS, NUMBERS };
    int64_t numbers[NUMBERS], items = UNUSUAL;
    Py_buffer buffer;
    if (!has_arguments(argument_count, 1 + NUMBERS) || !read_arguments(arguments + 1, NUMBERS, numbers) ||
        PyObject_GetBuffer(arguments[0], &buffer, PyBUF_SIMPLE) < 0)
        return NULL;
    Cursor cursor = {buffer.buf, HEADER_BYTES, buffer.len};
    if (HEADER_BYTES <= cursor.size && cursor.size <= numbers[BYTES_MAX])
        items = scan_header_and_records(&cursor, numbers[TIMESTAMP_MAX], numbers[ITEMS_MAX], numbers[NEEDS_KEYS] != 0);
    PyBuffer_Release(&buffer);
    return PyLong_FromLongLong(items);
}

/* ---- core/pieces.py --------------------------------------------------------------------------------------- */

static PyObject *size_of(PyObject *piece, PyObject *length_name) {
    if (!PyObject_CheckBuffer(piece))
        return PyObject_GetAttr(piece, length_name);
    Py_ssize_t size = PyObject_Size(piece);
    return size < 0 ? NULL : PyLong_FromSsize_t(size);
}

static PyObject *sizes_of(PyObject *module, PyObject *pieces) {
    PyObject *length_name = PyUnicode_InternFromString("length");
    PyObject *sizes = length_name ? PySequence_List(pieces) : NULL;
    /* Each piece of this copy is replaced by its size. */
    for (Py_ssize_t index = 0; sizes && index < PyList_Size(sizes); index++) {
        PyObject *size = size_of(PyList_GetItem(sizes, index), length_name);
        if (!size || PyList_SetItem(sizes, index, size) < 0)
            Py_CLEAR(sizes);
    }
    Py_XDECREF(length_name);
    return sizes;
}

/* ---- net/kafka/produce_partitions.py ---------------------------------------------------------------------- */

static inline int read_length(Cursor *cursor, int is_flexible, int64_t *length) {
    if (!(is_flexible ? read_varint(cursor, length) : read_int32(cursor, length)))
        return 0;
    *length -= is_flexible;
    return *length >= 0;
}

static inline int skip_empty_tags(Cursor *cursor, int is_flexible) {
    return !is_flexible || (cursor->at < cursor->size && cursor->data[cursor->at++] == 0);
}

/* Return 1 if the bytes are a plain array of partitions, 0 if they are not, and -1 with an exception. */
static int add_batches(PyObject *batches, PyObject *frame, Cursor *cursor, int is_flexible, int64_t count_max) {
    int64_t count, index, length;
    if (!read_length(cursor, is_flexible, &count) || count == 0 || count > count_max)
        return 0;
    while (count--) {
        if (!read_int32(cursor, &index) || !read_length(cursor, is_flexible, &length) ||
            length > cursor->size - cursor->at)
            return 0;
        PyObject *records = PySequence_GetSlice(frame, cursor->at, cursor->at + length);
        PyObject *number = records ? PyLong_FromLongLong(index) : NULL;
        PyObject *batch = number ? PyTuple_Pack(2, number, records) : NULL;
        int status = batch ? PyList_Append(batches, batch) : -1;
        Py_XDECREF(records);
        Py_XDECREF(number);
        Py_XDECREF(batch);
        if (status < 0)
            return -1;
        cursor->at += length;
        if (!skip_empty_tags(cursor, is_flexible))
            return 0;
    }
    return skip_empty_tags(cursor, is_flexible) && skip_empty_tags(cursor, is_flexible) && cursor->at == cursor->size;
}

static PyObject *split_partitions(PyObject *module, PyObject *const *arguments, Py_ssize_t argument_count) {
    enum { START, IS_FLEXIBLE, COUNT_MAX, NUMBERS };
    int64_t numbers[NUMBERS];
    int status = 0;
    Py_buffer buffer;
    if (!has_arguments(argument_count, 1 + NUMBERS) || !read_arguments(arguments + 1, NUMBERS, numbers) ||
        PyObject_GetBuffer(arguments[0], &buffer, PyBUF_SIMPLE) < 0)
        return NULL;
    Cursor cursor = {buffer.buf, numbers[START], buffer.len};
    PyObject *batches = PyList_New(0);
    if (!batches)
        status = -1;
    else if (0 <= cursor.at && cursor.at <= cursor.size)
        status = add_batches(batches, arguments[0], &cursor, numbers[IS_FLEXIBLE] != 0, numbers[COUNT_MAX]);
    PyBuffer_Release(&buffer);
    if (status > 0)
        return batches;
    Py_XDECREF(batches);
    if (status < 0)
        return NULL;
    Py_INCREF(Py_None);
    return Py_None;
}

/* ---- the module ------------------------------------------------------------------------------------------- */

static int add_version(PyObject *module) {
    return PyModule_AddIntConstant(module, "VERSION", VERSION);
}

static PyMethodDef functions[] = {
    {"count_items", (PyCFunction)(void (*)(void))count_items, METH_FASTCALL, NULL},
    {"scan_batch", (PyCFunction)(void (*)(void))scan_batch, METH_FASTCALL, NULL},
    {"sizes_of", sizes_of, METH_O, NULL},
    {"split_partitions", (PyCFunction)(void (*)(void))split_partitions, METH_FASTCALL, NULL},
    {NULL},
};
static PyModuleDef_Slot slots[] = {{Py_mod_exec, add_version}, {0}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "rafka._speedups", .m_methods = functions, .m_slots = slots};

PyMODINIT_FUNC PyInit__speedups(void) {
    return PyModuleDef_Init(&definition);
}
