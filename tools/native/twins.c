/* Twins of the Python functions that twins.py lists. They need no objects in between. */

#include <Python.h>
#include <CPy.h>
#ifdef __linux__
#include <dlfcn.h>
#endif

#define SHA256_BYTES 32

char rafka_has_at(PyObject *data, CPyTagged position, PyObject *word) {
    Py_ssize_t start = CPyTagged_ShortAsSsize_t(position), size = PyBytes_GET_SIZE(word);
    return CPyTagged_CheckShort(position) && 0 <= start && start <= PyBytes_GET_SIZE(data) - size &&
           !memcmp(PyBytes_AS_STRING(data) + start, PyBytes_AS_STRING(word), size);
}

/* The SHA-256 of the OpenSSL that hashlib uses. For a short input, hashlib's contexts cost more than the hash. */
static struct {
    int is_sought, is_found;
    int (*init)(void *state);
    int (*update)(void *state, const void *data, size_t size);
    int (*final)(unsigned char *digest, void *state);
} sha256;

static void seek_sha256(void) {
    sha256.is_sought = 1;
#ifdef __linux__
    PyObject *module = PyImport_ImportModule("_hashlib");
    PyObject *path = module ? PyModule_GetFilenameObject(module) : NULL; /* none if it is built in */
    const char *name = path ? PyUnicode_AsUTF8(path) : NULL;
    void *library = name ? dlopen(name, RTLD_LAZY | RTLD_NOLOAD) : NULL;
    sha256.is_found = library && (sha256.init = dlsym(library, "SHA256_Init")) &&
                      (sha256.update = dlsym(library, "SHA256_Update")) &&
                      (sha256.final = dlsym(library, "SHA256_Final"));
    PyErr_Clear();
    Py_XDECREF(path);
    Py_XDECREF(module);
#endif
}

static PyObject *call_original(const char *name, PyObject *argument) {
    static PyObject *module;
    if (!module && !(module = PyImport_ImportModule("rafka.net.native.primitives")))
        return NULL;
    return PyObject_CallMethod(module, name, "O", argument);
}

PyObject *rafka_sha256_digits(PyObject *data) {
    uint64_t state[32]; /* a SHA256_CTX has 112 bytes */
    unsigned char digest[SHA256_BYTES];
    if (!sha256.is_sought)
        seek_sha256();
    if (!sha256.is_found || !sha256.init(state) || !sha256.update(state, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data)) ||
        !sha256.final(digest, state))
        return call_original("sha256_digits", data);
    PyObject *result = PyBytes_FromStringAndSize(NULL, 2 * SHA256_BYTES);
    if (!result)
        return NULL;
    char *digits = PyBytes_AS_STRING(result);
    for (int index = 0; index < SHA256_BYTES; index++) {
        digits[2 * index] = "0123456789abcdef"[digest[index] >> 4];
        digits[2 * index + 1] = "0123456789abcdef"[digest[index] & 15];
    }
    return result;
}

#define UNUSUAL (-1)
#define NULL_FIELD 1
#define VARINT_BITS_MAX 35

/* A position may lie beyond the end; the next read then fails. */
typedef struct {
    const unsigned char *data;
    int64_t at, size;
} Cursor;

/* Read a varint without undoing its zigzag. Return 0 if it is cut off or too long. */
static inline int read_raw(Cursor *cursor, int64_t *raw) {
    *raw = 0;
    for (int shift = 0; shift < VARINT_BITS_MAX && cursor->at < cursor->size; shift += 7) {
        int64_t byte = cursor->data[cursor->at++];
        *raw |= (byte & 0x7F) << shift;
        if (byte < 0x80)
            return 1;
    }
    return 0;
}

static inline int skip_field(Cursor *cursor, int may_be_null) {
    int64_t raw;
    if (!read_raw(cursor, &raw))
        return 0;
    cursor->at += raw >> 1;
    return !(raw & 1) || (may_be_null && raw == NULL_FIELD);
}

static int64_t count_items(Cursor *cursor, int64_t count, int64_t latest, int64_t items_max, int needs_keys) {
    int64_t items = count;
    int has_latest = 0;
    if (count > items_max)
        return UNUSUAL;
    for (int64_t index = 0; index < count; index++) {
        int64_t size, time, delta, headers;
        if (!read_raw(cursor, &size) || (size & 1))
            return UNUSUAL;
        int64_t end = cursor->at + (size >> 1);
        cursor->at++; /* the attributes */
        if (!read_raw(cursor, &time) || !read_raw(cursor, &delta) || !skip_field(cursor, !needs_keys) ||
            !skip_field(cursor, 1) || !read_raw(cursor, &headers))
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

/* Of the numbers, only `latest` may be too large for a word, and no record has such a delta. */
CPyTagged rafka_count_items(PyObject *data, CPyTagged start, CPyTagged count, CPyTagged latest, CPyTagged items_max,
                            char needs_keys) {
    Py_buffer buffer;
    int64_t items = UNUSUAL;
    if (PyObject_GetBuffer(data, &buffer, PyBUF_SIMPLE) < 0)
        return CPY_INT_TAG;
    Cursor cursor = {buffer.buf, CPyTagged_ShortAsSsize_t(start), buffer.len};
    if (CPyTagged_CheckShort(start | count | latest | items_max) && cursor.at >= 0)
        items = count_items(&cursor, CPyTagged_ShortAsSsize_t(count), CPyTagged_ShortAsSsize_t(latest),
                            CPyTagged_ShortAsSsize_t(items_max), needs_keys);
    PyBuffer_Release(&buffer);
    return (CPyTagged)items << 1;
}
