//! Tests of `cjson`.

use super::check;

#[test]
fn encodes_numbers_like_printf() {
    check(&[
        (
            "cjson.encode({0, -1, 0.5, 1/3, 100.25, 0.0001, 0.00001})",
            "[0,-1,0.5,0.33333333333333,100.25,0.0001,1e-05]",
        ),
        (
            "cjson.encode({99999999999999, -99999999999999, 1e14, 2^53})",
            "[99999999999999,-99999999999999,1e+14,9.007199254741e+15]",
        ),
        (
            "cjson.encode({99999999999999.9, 1e300, 5e-324, tonumber('-0')})",
            "[1e+14,1e+300,4.9406564584125e-324,-0]",
        ),
        ("cjson.encode_number_precision(1), cjson.encode({2.5, 3.5, 25, 9.6})", "1 [2,4,2e+01,1e+01]"),
        ("cjson.encode(1/0)", "s:1: Cannot serialise number: must not be NaN or Inf"),
        ("cjson.encode_invalid_numbers('on'), cjson.encode({1/0, -1/0, 0/0})", "true [inf,-inf,nan]"),
        ("cjson.encode_invalid_numbers('null'), cjson.encode({1/0, 0/0})", "null [null,null]"),
    ]);
}

#[test]
fn encodes_strings_with_escapes() {
    check(&[
        (r#"cjson.encode('a/b"\\\b\t\n\f\r\0\11\127')"#, r#""a\/b\"\\\b\t\n\f\r\u0000\u000b\u007f""#),
        (r"hex(cjson.encode('\255\195'))", "22ffc322"),
    ]);
}

#[test]
fn encodes_tables_as_arrays_or_objects() {
    check(&[
        ("cjson.encode({{}, true, false, cjson.null}), cjson.encode(nil)", "[{},true,false,null] null"),
        ("cjson.encode({name = 1, data = 2, id = 3, 4})", r#"{"1":4,"id":3,"name":1,"data":2}"#),
        (
            "cjson.encode({[0] = 1}), cjson.encode({[1.5] = 1}), cjson.encode({[2^40] = 1})",
            r#"{"0":1} {"1.5":1} {"1099511627776":1}"#,
        ),
        ("cjson.encode({[10] = 1})", "[null,null,null,null,null,null,null,null,null,1]"),
        ("cjson.encode({[11] = 1})", "s:1: Cannot serialise table: excessively sparse array"),
        ("cjson.encode_sparse_array(true), cjson.encode({[11] = 1})", r#"true {"11":1}"#),
        ("cjson.encode_sparse_array(false, 2, 0), cjson.encode({1, [4] = 4})", "false [1,null,null,4]"),
        ("cjson.encode(setmetatable({[2] = 2}, {__index = error}))", "[null,2]"),
        ("cjson.encode({[true] = 1})", "s:1: Cannot serialise boolean: table key must be a number or string"),
        (
            "cjson.encode({[cjson.null] = 1})",
            "s:1: Cannot serialise userdata: table key must be a number or string",
        ),
        ("cjson.encode({type})", "s:1: Cannot serialise function: type not supported"),
        ("local t = {} t.t = t return cjson.encode(t)", "s:1: Cannot serialise, excessive nesting (1001)"),
    ]);
}

#[test]
fn decodes_values() {
    check(&[
        ("unpack(cjson.decode(' [1, -2.5e2, true, false, null, \"\"]\\n'))", "1 -250 true false null "),
        (r#"cjson.decode('{"a":{"b":[7]},"a":{"b":[8]}}').a.b[1], cjson.decode(12)"#, "8 12"),
        (r#"hex(cjson.decode([["\u0000\u00e9\u20AC\ud83d\ude00\/\b"]]))"#, "00c3a9e282acf09f98802f08"),
        (r#"hex(cjson.decode('"\255\n"')), cjson.decode('12\0 junk')"#, "ff0a 12"),
        ("unpack(cjson.decode('[+1, 007, 0x1.8p1, 1., -.5, 1e999, -Infinity]'))", "1 7 3 1 -0.5 inf -inf"),
        ("tostring(cjson.decode('NaN(x_1)'))", "nan"),
    ]);
}

#[test]
fn decoder_reports_the_position_of_an_error() {
    let cases = [
        ("", "value but found T_END at character 1"),
        ("[1,]", "value but found T_ARR_END at character 4"),
        ("[1 2]", "comma or array end but found T_NUMBER at character 4"),
        ("{null:1}", "object key string but found T_NULL at character 2"),
        (r#"{"a",1}"#, "colon but found T_COMMA at character 5"),
        (r#"{"a":1 "b"}"#, "comma or object end but found T_STRING at character 8"),
        ("1 true", "the end but found T_BOOLEAN at character 3"),
        ("1e+", "the end but found invalid token at character 2"),
        ("0x", "the end but found invalid token at character 2"),
        ("tru", "value but found invalid token at character 1"),
        (" -.", "value but found invalid number at character 2"),
        (r#""ab"#, "value but found unexpected end of string at character 4"),
        (r#""a\x""#, "value but found invalid escape code at character 3"),
        (r#""\u12""#, "value but found invalid unicode escape code at character 2"),
        (r#""\ud83d\u0041""#, "value but found invalid unicode escape code at character 2"),
        (r#""\ude00""#, "value but found invalid unicode escape code at character 2"),
    ];
    for (text, expected) in cases {
        check(&[(&format!("cjson.decode([=[{text}]=])"), &format!("s:1: Expected {expected}"))]);
    }
    check(&[(r"cjson.decode('1\0')", "s:1: JSON parser does not support UTF-16 or UTF-32")]);
}

#[test]
fn settings_take_effect() {
    check(&[
        ("cjson.encode_sparse_array()", "false 2 10"),
        ("cjson.encode_keep_buffer('off'), cjson.encode_keep_buffer()", "false false"),
        ("cjson.encode_max_depth(1), cjson.encode({{}})", "s:1: Cannot serialise, excessive nesting (2)"),
        (
            "cjson.decode_max_depth(1), cjson.decode('[ {}]')",
            "s:1: Found too many nested data structures (2) at character 3",
        ),
        (
            "cjson.decode_invalid_numbers(false), cjson.decode('01')",
            "s:1: Expected value but found invalid number at character 1",
        ),
        (
            "cjson.decode_invalid_numbers(false), cjson.decode('inf')",
            "s:1: Expected value but found invalid token at character 1",
        ),
        ("cjson.encode_max_depth(5), cjson.new().encode_max_depth()", "5 1000"),
        ("cjson.new().decode_max_depth(5), cjson.decode_max_depth()", "5 1000"),
    ]);
}

#[test]
fn reset_restores_the_default_settings() {
    check(&[("cjson.encode_number_precision(3)", "3"), ("cjson.encode_number_precision()", "14")]);
}

#[test]
fn marked_arrays_stay_arrays_as_in_redis_8() {
    check(&[
        ("cjson.encode(cjson.decode('[[],{}]'))", "[{},{}]"),
        ("cjson.decode_array_with_array_mt(true), cjson.encode(cjson.decode('[[],{}]'))", "true [[],{}]"),
    ]);
}

#[test]
fn bad_arguments_are_reported_as_by_the_c_api() {
    check(&[
        ("cjson.encode()", "s:1: bad argument #1 to 'encode' (expected 1 argument)"),
        ("cjson:encode(1)", "s:1: calling 'encode' on bad self (expected 1 argument)"),
        (
            "local parse = cjson.decode\nreturn parse(nil)",
            "s:2: bad argument #1 to 'parse' (string expected, got nil)",
        ),
        (
            "cjson.encode_max_depth(1, 2)",
            "s:1: bad argument #2 to 'encode_max_depth' (found too many arguments)",
        ),
        (
            "cjson.encode_max_depth(-1)",
            "s:1: bad argument #1 to 'encode_max_depth' (expected integer between 1 and 2147483647)",
        ),
        (
            "cjson.encode_keep_buffer('null')",
            "s:1: bad argument #1 to 'encode_keep_buffer' (invalid option 'null')",
        ),
        ("string.gsub('x', '.', cjson.decode)", "Expected value but found invalid token at character 1"),
    ]);
}
