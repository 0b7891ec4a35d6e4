/* Twins of the Python functions that are marked with `has_c_twin` (speedups.py), which document them.
 *
 * They read bytes that come from the network, so every read is checked against the end of the buffer.
 * Unlike their twins, they do not count a negative start from the end: they find nothing there.
 * Only the stable ABI is used: one build serves every Python from 3.11 on. */

#define Py_LIMITED_API 0x030B0000
#include <Python.h>
#include <stdint.h>

#define VERSION 4
#define UNUSUAL (-1)
#define UNREAD 0
#define NULL_FIELD 1 /* the zigzag varint of -1 */
#define VARINT_BITS_MAX 35

/* The attributes that the functions read and set. The module's state has their names as interned strings. */
#define ATTRIBUTES(X) \
    X(aborted_transactions) X(current_leader) X(current_leader_epoch) X(diverging_epoch) X(error_code) X(fetch_offset) \
    X(high_watermark) X(last_fetched_epoch) X(last_stable_offset) X(length) X(log_start_offset) X(partition) \
    X(partition_index) X(partition_max_bytes) X(preferred_read_replica) X(records) X(replica_directory_id) \
    X(snapshot_id) X(verify)
#define AS_FIELD(name) PyObject *name;

typedef struct {
    ATTRIBUTES(AS_FIELD)
    uint64_t crc64_table[256];
} State;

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

/* Return the list if `status` is 1, None if it is 0 (a refusal), and NULL if it is -1 (an exception). */
static PyObject *result_of(PyObject *list, int status) {
    if (status > 0)
        return list;
    Py_XDECREF(list);
    if (status < 0)
        return NULL;
    Py_INCREF(Py_None);
    return Py_None;
}

/* Append a new object, and give up the reference to it. Return 0 with an exception, also if `item` is NULL. */
static int append_new(PyObject *list, PyObject *item) {
    int is_appended = item && PyList_Append(list, item) == 0;
    Py_XDECREF(item);
    return is_appended;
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

/* ---- core/log/formats/chain.py ---------------------------------------------------------------------------- */

#define PREFIX_BYTES 21
#define CRC64_POLYNOMIAL 0xC96C5795D7870F42 /* of CRC-64/XZ, with its bits reversed */

static void fill_crc64_table(uint64_t *table) {
    for (int byte = 0; byte < 256; byte++) {
        table[byte] = byte;
        for (int bit = 0; bit < 8; bit++)
            table[byte] = table[byte] >> 1 ^ (table[byte] & 1 ? CRC64_POLYNOMIAL : 0);
    }
}

static PyObject *chained(PyObject *module, PyObject *const *arguments, Py_ssize_t argument_count) {
    const State *state = PyModule_GetState(module);
    Py_buffer buffer;
    if (!has_arguments(argument_count, 2))
        return NULL;
    uint64_t crc = ~PyLong_AsUnsignedLongLong(arguments[0]);
    if (PyErr_Occurred() || PyObject_GetBuffer(arguments[1], &buffer, PyBUF_SIMPLE) < 0)
        return NULL;
    const unsigned char *bytes = buffer.buf;
    for (Py_ssize_t at = 0; at < PREFIX_BYTES && at < buffer.len; at++)
        crc = crc >> 8 ^ state->crc64_table[(crc ^ bytes[at]) & 0xFF];
    PyBuffer_Release(&buffer);
    return PyLong_FromUnsignedLongLong(~crc);
}

/* ---- core/pieces.py --------------------------------------------------------------------------------------- */

static PyObject *size_of(PyObject *piece, PyObject *length_name) {
    if (!PyObject_CheckBuffer(piece))
        return PyObject_GetAttr(piece, length_name);
    Py_ssize_t size = PyObject_Size(piece);
    return size < 0 ? NULL : PyLong_FromSsize_t(size);
}

static PyObject *sizes_of(PyObject *module, PyObject *pieces) {
    const State *names = PyModule_GetState(module);
    PyObject *sizes = PySequence_List(pieces);
    /* Each piece of this copy is replaced by its size. */
    for (Py_ssize_t index = 0; sizes && index < PyList_Size(sizes); index++) {
        PyObject *size = size_of(PyList_GetItem(sizes, index), names->length);
        if (!size || PyList_SetItem(sizes, index, size) < 0)
            Py_CLEAR(sizes);
    }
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
        int is_appended = number && append_new(batches, PyTuple_Pack(2, number, records));
        Py_XDECREF(records);
        Py_XDECREF(number);
        if (!is_appended)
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
    return result_of(batches, status);
}

/* ---- net/kafka/fetch_partitions.py ------------------------------------------------------------------------ */

enum { ID_PARTITION_BYTES = 33, FIXED_PARTITION_BYTES = 28, RESULT_BYTES_MAX = 48 };

/* Set an attribute to a new object, and give up the reference to that. Return 0 with an exception. */
static int set_new(PyObject *object, PyObject *name, PyObject *value) {
    int is_set = value && PyObject_SetAttr(object, name, value) == 0;
    Py_XDECREF(value);
    return is_set;
}

/* Set an attribute to the next signed number of 4 or 8 bytes. The caller has checked that the buffer has them. */
static int set_number(PyObject *object, PyObject *name, Cursor *cursor, int size) {
    uint64_t bits = big_endian(cursor->data + cursor->at, size);
    cursor->at += size;
    return set_new(object, name, PyLong_FromLongLong(size == 4 ? (int32_t)bits : (int64_t)bits));
}

static int set_as_in(PyObject *blank, PyObject *object, PyObject *name) {
    return set_new(object, name, PyObject_GetAttr(blank, name));
}

static PyObject *decode_partition(const State *names, Cursor *cursor, int is_flexible, PyObject *blank) {
    PyObject *partition = PyType_GenericAlloc(Py_TYPE(blank), 0);
    if (partition && set_number(partition, names->partition, cursor, 4) &&
        set_number(partition, names->current_leader_epoch, cursor, 4) &&
        set_number(partition, names->fetch_offset, cursor, 8) &&
        (is_flexible ? set_number(partition, names->last_fetched_epoch, cursor, 4)
                     : set_new(partition, names->last_fetched_epoch, PyLong_FromLong(-1))) &&
        set_number(partition, names->log_start_offset, cursor, 8) &&
        set_number(partition, names->partition_max_bytes, cursor, 4) &&
        set_as_in(blank, partition, names->replica_directory_id) &&
        set_as_in(blank, partition, names->high_watermark) && set_as_in(blank, partition, names->verify))
        return partition;
    Py_XDECREF(partition);
    return NULL;
}

static PyObject *decode_partitions(PyObject *module, PyObject *const *arguments, Py_ssize_t argument_count) {
    enum { START, COUNT, IS_FLEXIBLE, NUMBERS };
    int64_t numbers[NUMBERS];
    Py_buffer buffer;
    if (!has_arguments(argument_count, 2 + NUMBERS) || !read_arguments(arguments + 1, NUMBERS, numbers) ||
        PyObject_GetBuffer(arguments[0], &buffer, PyBUF_SIMPLE) < 0)
        return NULL;
    Cursor cursor = {buffer.buf, numbers[START], buffer.len};
    int is_flexible = numbers[IS_FLEXIBLE] != 0;
    int64_t count = numbers[COUNT], size = is_flexible ? ID_PARTITION_BYTES : FIXED_PARTITION_BYTES;
    PyObject *blank = arguments[1 + NUMBERS], *partitions = PyList_New(0);
    int status = 0 <= cursor.at && cursor.at <= cursor.size && 0 <= count && count <= (cursor.size - cursor.at) / size;
    if (!partitions)
        status = -1;
    while (status > 0 && count--) {
        PyObject *partition = decode_partition(PyModule_GetState(module), &cursor, is_flexible, blank);
        status = append_new(partitions, partition) ? skip_empty_tags(&cursor, is_flexible) : -1;
    }
    PyBuffer_Release(&buffer);
    return result_of(partitions, status);
}

/* The bytes since the last slice. There is room for RESULT_BYTES_MAX for each partition. */
typedef struct {
    char *data;
    Py_ssize_t size;
} Output;

static void put(Output *out, int64_t number, int size) {
    while (size--)
        out->data[out->size++] = (char)((uint64_t)number >> 8 * size);
}

static void put_varint(Output *out, int64_t number) {
    for (; number >= 0x80; number >>= 7)
        put(out, number | 0x80, 1);
    put(out, number, 1);
}

/* The next functions return 1 on success, 0 for a partition that is not usual, and -1 with an exception. */

static int read_attribute(PyObject *object, PyObject *name, int size, int64_t *number) {
    PyObject *value = PyObject_GetAttr(object, name);
    if (!value)
        return -1;
    int overflow = !PyLong_Check(value);
    *number = overflow ? 0 : PyLong_AsLongLongAndOverflow(value, &overflow);
    Py_DECREF(value);
    return !overflow && (size == 8 || *number == (size == 4 ? (int32_t)*number : (int16_t)*number));
}

static int put_attribute(Output *out, PyObject *object, PyObject *name, int size) {
    int64_t number;
    int status = read_attribute(object, name, size, &number);
    if (status > 0)
        put(out, number, size);
    return status;
}

static int is_as_in(PyObject *blank, PyObject *object, PyObject *name) {
    PyObject *expected = PyObject_GetAttr(blank, name), *value = expected ? PyObject_GetAttr(object, name) : NULL;
    int status = value ? value == expected : -1;
    Py_XDECREF(expected);
    Py_XDECREF(value);
    return status;
}

static int put_no_aborted(Output *out, const State *names, PyObject *partition, int is_flexible) {
    PyObject *aborted = PyObject_GetAttr(partition, names->aborted_transactions);
    if (!aborted)
        return -1;
    int status = PyObject_Not(aborted);
    put(out, is_flexible - (aborted == Py_None), is_flexible ? 1 : 4);
    Py_DECREF(aborted);
    return status;
}

static int put_records(PyObject *pieces, Output *out, const State *names, PyObject *records, int is_flexible) {
    PyObject *slice = PyList_Check(records) && PyList_Size(records) == 1 ? PyList_GetItem(records, 0) : NULL;
    int64_t length = 0;
    if (slice && !PyObject_CheckBuffer(slice)) {
        int status = read_attribute(slice, names->length, 4, &length);
        if (status <= 0 || length <= 0)
            return status < 0 ? -1 : 0;
    } else if (!PyBytes_Check(records) || PyBytes_Size(records))
        return 0;
    if (is_flexible)
        put_varint(out, length + 1);
    else
        put(out, length, 4);
    if (length) {
        if (!append_new(pieces, PyBytes_FromStringAndSize(out->data, out->size)) ||
            PyList_Append(pieces, PyList_GetItem(records, 0)) < 0)
            return -1;
        out->size = 0;
    }
    put(out, 0, is_flexible); /* no tagged fields */
    return 1;
}

static int put_partition(PyObject *pieces, Output *out, const State *names, PyObject *partition, int is_flexible,
                         PyObject *blank) {
    int status;
    if ((status = is_as_in(blank, partition, names->diverging_epoch)) <= 0 ||
        (status = is_as_in(blank, partition, names->current_leader)) <= 0 ||
        (status = is_as_in(blank, partition, names->snapshot_id)) <= 0 ||
        (status = put_attribute(out, partition, names->partition_index, 4)) <= 0 ||
        (status = put_attribute(out, partition, names->error_code, 2)) <= 0 ||
        (status = put_attribute(out, partition, names->high_watermark, 8)) <= 0 ||
        (status = put_attribute(out, partition, names->last_stable_offset, 8)) <= 0 ||
        (status = put_attribute(out, partition, names->log_start_offset, 8)) <= 0 ||
        (status = put_no_aborted(out, names, partition, is_flexible)) <= 0 ||
        (status = put_attribute(out, partition, names->preferred_read_replica, 4)) <= 0)
        return status;
    PyObject *records = PyObject_GetAttr(partition, names->records);
    status = records ? put_records(pieces, out, names, records, is_flexible) : -1;
    Py_XDECREF(records);
    return status;
}

static PyObject *encode_partitions(PyObject *module, PyObject *const *arguments, Py_ssize_t argument_count) {
    int64_t is_flexible;
    if (!has_arguments(argument_count, 3) || !read_arguments(arguments + 1, 1, &is_flexible))
        return NULL;
    PyObject *partitions = PySequence_Tuple(arguments[0]); /* its length, which sizes the output, cannot change */
    if (!partitions)
        return NULL;
    Py_ssize_t count = PyTuple_Size(partitions);
    Output out = {PyMem_Calloc(count + 1, RESULT_BYTES_MAX), 0};
    PyObject *pieces = out.data ? PyList_New(0) : PyErr_NoMemory();
    int status = pieces ? 1 : -1;
    for (Py_ssize_t index = 0; status > 0 && index < count; index++)
        status = put_partition(pieces, &out, PyModule_GetState(module), PyTuple_GetItem(partitions, index),
                               is_flexible != 0, arguments[2]);
    if (status > 0 && !append_new(pieces, PyBytes_FromStringAndSize(out.data, out.size)))
        status = -1;
    PyMem_Free(out.data);
    Py_DECREF(partitions);
    return result_of(pieces, status);
}

/* ---- the module ------------------------------------------------------------------------------------------- */

#define INTERN(name) \
    if (!(state->name = PyUnicode_InternFromString(#name))) \
        return -1;
#define RELEASE(name) Py_CLEAR(state->name);

static int set_up(PyObject *module) {
    State *state = PyModule_GetState(module);
    ATTRIBUTES(INTERN)
    fill_crc64_table(state->crc64_table);
    return PyModule_AddIntConstant(module, "VERSION", VERSION);
}

static void tear_down(void *module) {
    State *state = PyModule_GetState(module);
    ATTRIBUTES(RELEASE)
}

static PyMethodDef functions[] = {
    {"chained", (PyCFunction)(void (*)(void))chained, METH_FASTCALL, NULL},
    {"count_items", (PyCFunction)(void (*)(void))count_items, METH_FASTCALL, NULL},
    {"decode_partitions", (PyCFunction)(void (*)(void))decode_partitions, METH_FASTCALL, NULL},
    {"encode_partitions", (PyCFunction)(void (*)(void))encode_partitions, METH_FASTCALL, NULL},
    {"scan_batch", (PyCFunction)(void (*)(void))scan_batch, METH_FASTCALL, NULL},
    {"sizes_of", sizes_of, METH_O, NULL},
    {"split_partitions", (PyCFunction)(void (*)(void))split_partitions, METH_FASTCALL, NULL},
    {NULL},
};
static PyModuleDef_Slot slots[] = {{Py_mod_exec, set_up}, {0}};
static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "rafka._speedups",
    .m_size = sizeof(State), .m_methods = functions, .m_slots = slots, .m_free = tear_down,
};

PyMODINIT_FUNC PyInit__speedups(void) {
    return PyModuleDef_Init(&definition);
}
