/* Python's integers as C integers. */

/* The C type of `int`. Any 64-bit number from the wire or from a setting fits, even in nanoseconds, so that compiled
 * code computes what Python does. Conversions, products and shifts are limited to WIDE_BITS, and so are the sums and
 * bitwise operations of two numbers of unknown size. Any other operation adds at most about 2^64, and would have to be
 * repeated 2^60 times before it overflowed. */
typedef __int128 wide;
#define WIDE_BITS 96

INLINE int fits(wide number) { return (uint32_t)((uint32_t)(number >> WIDE_BITS) + 1) <= 1; }
INLINE wide overflow(void) { return fail(PyExc_OverflowError, "an integer is too large for compiled code"); }
INLINE wide minimum(wide first, wide second) { return second < first ? second : first; }
INLINE wide maximum(wide first, wide second) { return second > first ? second : first; }

/* The result of `limited` after an error. No number that fits has this value, so the caller's test costs nothing. */
#define OVERFLOWED ((wide)((unsigned __int128)1 << 127))

INLINE wide limited(wide number) {
    if (!USUALLY(fits(number))) return overflow(), OVERFLOWED;
    if (number == OVERFLOWED) __builtin_unreachable();
    return number;
}

/* The bound of a slice. No sequence is this long, and the difference of two bounds, which Cython takes, still fits. */
#define BOUND_MAX (PY_SSIZE_T_MAX / 4)
OUTLINE Py_ssize_t clamped(wide index) { return maximum(minimum(index, BOUND_MAX), -BOUND_MAX); }

INLINE wide bit_length(wide number) {
    unsigned __int128 size = number < 0 ? -number : number;
    return size >> 64 ? 128 - __builtin_clzll(size >> 64) : size ? 64 - __builtin_clzll(size) : 0;
}

OUTLINE wide multiply(wide first, wide second) {
    if (USUALLY(first == (long long)first && second == (int)second)) return (wide)(long long)first * (int)second;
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
    if (USUALLY(PyLong_CheckExact(number))) {
        digit *digits = ((PyLongObject *)number)->ob_digit;
        if (USUALLY(Py_SIZE(number) == 1)) return digits[0];
        if (Py_SIZE(number) == 0) return 0;
        if (Py_SIZE(number) == -1) return -(long)digits[0];
        if (Py_SIZE(number) == 2) return (long)digits[1] << PyLong_SHIFT | digits[0];
    }
#else
    if (PyLong_CheckExact(number) && PyUnstable_Long_IsCompact((PyLongObject *)number))
        return PyUnstable_Long_CompactValue((PyLongObject *)number);
#endif
    int is_huge;
    long long result = PyLong_AsLongLongAndOverflow(number, &is_huge);
    return is_huge ? unbox_huge(number) : result;
}
