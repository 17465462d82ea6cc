//! `cjson`, `cmsgpack`, `struct` and `bit`.

use super::*;

#[test]
fn json_is_encoded_like_cjson() {
    assert_values(&[
        ("cjson.encode({1, {a = {}}, cjson.null, nil, true})", r#"[1,{"a":{}},null,null,true]"#),
        (r#"cjson.encode('/"\n\0\127é')"#, r#""\/\"\n\u0000\u007fé""#),
        ("cjson.encode({1/3, 1e14, 1e14 - 1, 1e-5, -0.0001})", "[0.33333333333333,1e+14,99999999999999,1e-05,-0.0001]"),
        ("cjson.encode({[0] = 1}), cjson.encode({[1e12] = 1})", r#"{"0":1} {"1000000000000":1}"#),
        ("cjson.encode_sparse_array(true), cjson.encode({[11] = 1})", r#"true {"11":1}"#),
        ("cjson.encode_invalid_numbers('null'), cjson.encode(1/0)", "null null"),
    ]);
    assert_errors(&[
        ("cjson.encode({[11] = 1})", "Cannot serialise table: excessively sparse array"),
        ("cjson.encode(0/0)", "Cannot serialise number: must not be NaN or Inf"),
        ("cjson.encode(type)", "Cannot serialise function: type not supported"),
        ("cjson.encode_max_depth(1) cjson.encode({{}})", "excessive nesting (2)"),
    ]);
}

#[test]
fn json_is_decoded_like_cjson() {
    assert_values(&[
        (r#"unpack(cjson.decode(' {"b":{}, "a": [-1.5e2, false, 0x1f, 007, -Infinity]} ').a)"#, "-150 false 31 7 -inf"),
        (r#"cjson.decode([["a\tb\u00e9\ud83d\ude00"]]), cjson.decode('null') == cjson.null"#, "a\tbé😀 true"),
        (r"hex(cjson.decode(cjson.encode('\255\0')))", "ff00"),
    ]);
    assert_errors(&[
        ("cjson.decode('[1,]')", "Expected value but found T_ARR_END at character 4"),
        ("cjson.decode('{1:2}')", "Expected object key string but found T_NUMBER at character 2"),
        ("cjson.decode('1 x')", "Expected the end but found invalid token at character 3"),
        (r#"cjson.decode([["a\ud83d"]])"#, "invalid unicode escape code at character 3"),
        ("cjson.decode_invalid_numbers(false) cjson.decode('01')", "invalid number"),
        ("cjson.decode_max_depth(1) cjson.decode('[[]]')", "too many nested data structures (2) at character 2"),
    ]);
}

#[test]
fn message_pack_uses_the_shortest_forms() {
    assert_values(&[
        ("hex(cmsgpack.pack(1, -1, 200, -200, 1.5, nil, true))", "01ffccc8d1ff38ca3fc00000c0c3"),
        ("hex(cmsgpack.pack({}, {'a'}, {[2] = 1}))", "9091a161810201"),
        (
            "cmsgpack.unpack(cmsgpack.pack(2^40, -2^40, -100, -1e5, 0.3, 'a'))",
            "1099511627776 -1099511627776 -100 -100000 0.3 a",
        ),
        (r"cmsgpack.unpack('\222\0\1\161a\146\192\7').a[2]", "7"),
        (r"cmsgpack.unpack_one('\1\2\3', 1)", "2 2"),
        (r"cmsgpack.unpack_limit('\1\2\3', 5, 1)", "-1 2 3"),
    ]);
    assert_eq!(eval("local t = {} t[1] = t return #cmsgpack.pack(t)"), Value::Integer(17));
    assert_errors(&[
        (r"cmsgpack.unpack('\221\255\255\255\255')", "Missing bytes in input."),
        (r"cmsgpack.unpack('\193')", "Bad data format in input."),
        ("cmsgpack.unpack_one('', 1)", "Start offset 1 greater than input length 0."),
    ]);
}

#[test]
fn structs_have_byte_order_alignment_and_counted_strings() {
    assert_values(&[
        ("hex(struct.pack('>h<I3 xsc1', -2, 258, 'a', 'bc'))", "fffe02010000610062"),
        ("hex(struct.pack('!4b>f', 1, 1.5)), struct.size('!bd')", "010000003fc00000 16"),
        ("struct.unpack('dLc0s', struct.pack('dLc0s', 0.25, 3, 'abc', 'de'))", "0.25 abc de 23"),
        (r"struct.unpack('>i3B', 'x\255\255\254\255', 2)", "-2 255 6"),
    ]);
    assert_errors(&[
        ("struct.unpack('bc0', '\\255')", "data string too short"),
        ("struct.unpack('b', 'a', 2^63)", "data string too short"),
        ("struct.unpack('c0', 'a')", "needs a previous size"),
        ("struct.pack('i33', 1)", "larger than limit of 32"),
        ("struct.size('c99999999999')", "integral size overflow"),
        ("struct.size('!0b')", "not a power of 2"),
    ]);
}

#[test]
fn bit_operations_wrap_at_32_bits() {
    assert_values(&[
        ("bit.tobit(2^32 + 5), bit.tobit(2^31), bit.tobit('2.5'), bit.bnot(0)", "5 -2147483648 2 -1"),
        ("bit.band(7, 6, 12), bit.bor(1, 8), bit.bxor(5, 1)", "4 9 4"),
        ("bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-16, 2), bit.rol(2^31, 1), bit.ror(4, 1)", "2 15 -4 1 2"),
        ("bit.tohex(bit.bswap(0xab)), bit.tohex(-1, -3), bit.tohex(10, -2^31)", "ab000000 FFF 0000000A"),
    ]);
}
