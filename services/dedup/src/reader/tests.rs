//! Tests which input files the key reader of `dedup import` and `dedup filter` accepts, warns about and rejects.

use std::io::{Cursor, Read, Write};

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    format: FormatArgs,
}

/// Returns one byte at a time, so that every boundary falls between two reads.
struct Trickle(Cursor<Vec<u8>>);

impl Read for Trickle {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

fn read_from(source: impl Read + Send + 'static, options: &str) -> Result<Vec<String>, String> {
    let format = Options::parse_from(["test"].into_iter().chain(options.split_whitespace())).format;
    let stream = decode(source, format.encoding).map_err(|error| error.to_string())?.stream;
    let mut reader = Reader::new(stream, &format, &ExtraColumns::default(), 1 << 20);
    let mut keys = Vec::new();
    while let Some(content) = reader.advance().map_err(|error| error.to_string())? {
        match content {
            RecordKind::Entry => keys.push(String::from_utf8_lossy(&reader.entry.key).into_owned()),
            RecordKind::Bad(bad) => return Err(format!("line {}: {bad}", reader.line)),
            RecordKind::Header | RecordKind::Blank => {}
        }
    }
    Ok(keys)
}

fn read(input: &[u8], options: &str) -> Result<Vec<String>, String> {
    let keys = read_from(Cursor::new(input.to_vec()), options);
    assert_eq!(keys, read_from(Trickle(Cursor::new(input.to_vec())), options), "the result must not depend on the size of reads");
    keys
}

#[track_caller]
fn assert_keys(input: impl AsRef<[u8]>, options: &str, expected: &[&str]) {
    let input = input.as_ref();
    assert_eq!(read(input, options), Ok(expected.iter().map(|key| (*key).to_owned()).collect()), "{}", quoted(input));
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("memory can be written")
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

#[test]
fn encodings_line_ends_and_gzip_do_not_change_the_keys() {
    for (text, options) in
        [("007\nzoë\n", ""), ("n,id\n1,007\n2,zoë\n", "--key-column id"), ("{\"id\":\"007\"}\n{\"id\":\"zoë\"}\n", "--key /id")]
    {
        let marked = format!("\u{feff}{text}");
        let (head, tail) = text.as_bytes().split_at(5);
        for variant in [
            text.trim_end().into(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            text.replacen('\n', "\r", text.lines().count() - 1).into_bytes(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            gzip(&utf16(&marked, u16::to_le_bytes)),
            [gzip(head), gzip(tail)].concat(),
        ] {
            assert_keys(variant, options, &["007", "zoë"]);
        }
        assert_keys(encoding_rs::WINDOWS_1252.encode(text).0, &format!("{options} --encoding windows-1252"), &["007", "zoë"]);
        assert_keys(&marked, &format!("{options} --encoding windows-1252"), &["007", "zoë"]);
        assert_keys(utf16(text, u16::to_le_bytes), &format!("{options} --encoding utf-16le"), &["007", "zoë"]);
    }
}

#[test]
fn plain_lines_are_taken_as_they_are() {
    assert_keys("a,b\n\n \"c\" \n", "", &["a,b", "", " \"c\" "]);
    assert_keys("10%\r90%\nb\r", "", &["10%\r90%", "b\r"]);
    assert_keys(" a\u{a0}\n", "--trim", &["a"]);
    assert_keys(b"\xff\xfe", "", &[]);
    assert_keys(b"a\xe9\n", "--encoding utf-8", &["a\u{fffd}"]);
    assert_rejected(b"a\x81\n", "--encoding shift_jis --verbatim", "not valid Shift_JIS");
    assert_keys("{\"id\":1.0}\n\n \n{\"id\":\"\"}\n\n", "--key /id", &["1.0", ""]);
}

#[test]
fn tables_as_databases_and_spreadsheets_save_them() {
    for text in [
        "id,note\n007,x\n\"a,\"\"b\",y\n",
        "\"id\",\"note\"\r\n\"007\",\"two\r\n\r\nlines\"\r\n\"a,\"\"b\",\"\"\r\n",
        "note;id\n1,5;007\nx;a,\"b\n",
        "sep=;\nid;note\n007;\na,\"b;\n",
        "id\tnote\n007\t{\"a\":\"\\n\"}\na,\"b\t\\N\n",
        "id|note\n007|x\na,\"b|y\n(2 rows)\n",
        "Report of 24 December,,\n\n,,\n ID ,note,\n007,x,\n,,\n\n\"a,\"\"b\",y,,\n,,\n",
        "id,note\n007,x\n\u{feff}id,note\n\"a,\"\"b\",y\n",
        "\"long\nname\",id\n1,007\n2,\"a,\"\"b\"\n",
        ",id\n0,007\n1,\"a,\"\"b\"\n",
        "id\n007\n\"a,\"\"b\"\n",
    ] {
        assert_keys(text, "--key-column id", &["007", "a,\"b"]);
    }
    assert_keys("", "--key-column id", &[]);
    assert_keys("id,note\n", "--key-column id", &[]);
}

#[test]
fn columns_by_number_and_joined_keys() {
    assert_keys("eu:a,1\neu:b,2\n", "--key-column 1", &["eu:a", "eu:b"]);
    assert_keys("\"a;1\",1\n", "--key-column 1", &["a;1"]);
    assert_keys("a,1\tb\n", "--key-column 1", &["a,1"]);
    assert_keys("id,name\n1,ann\n", "--key-column 2 --header", &["ann"]);
    assert_keys("ann,paris\n", "--key-column 1 --no-header", &["ann"]);
    assert_keys("n,shop\n 7 ,eu:x\n", "--key-column shop --key-column 1 --trim", &["eu:x:7"]);
    assert_keys("1 2\n", "--key-column 2 --delimiter 1 --verbatim", &[" 2"]);
}

#[test]
fn backslash_escapes_apply_only_on_request() {
    assert_keys("a\\\\b\t1\n\"c\\td\tx\\\ny\\\tz\n", "--key-column 1 --escape backslash", &["a\\b", "\"c\td"]);
    assert_keys("\"a\\\"b\",\"{\\\"x\\\":1,\\\"y\\\":2}\"\nc\\,d,\\N\n", "--key-column 1 --escape backslash", &["a\"b", "c,d"]);
    assert_keys("a\\\\b\t1\n", "--key-column 1 --escape none", &["a\\\\b"]);
    assert_keys("id\tnote\tn\na,b\tx\r\\ny\t1\n", "--key-column id --escape backslash", &["a,b"]);
    assert_keys("id\tnote\tn\na\tx\ry\t1\n", "--key-column id", &["a"]);
    assert_keys("id\na,b\n", "--key-column id --escape backslash", &["a,b"]);
    assert_keys("\"k\\\"1\"\t\"x\\\ny\"\n", "--key-column 1 --escape backslash --quote double", &["k\"1"]);
    assert_keys("k1,\"a\n\"k2\",b\"\n", "--key-column 1 --quote none", &["k1", "\"k2\""]);
    assert_keys("CORP\\ann,1\n", "--key-column 1", &["CORP\\ann"]);
}

#[test]
fn ambiguous_or_damaged_input_names_the_cause() {
    let zipped = gzip(b"a\nb\n");
    let cases: [(&[u8], &str, &str); 25] = [
        (b"\"k1\"\t\"x\"\n", "--key-column 1 --escape backslash", "--quote double"),
        (b"k1,\"open\nk2,x\nk3,5\"\n", "--key-column 1 --escape backslash", "--quote none"),
        (b"id\tn\nk1\t\"open\nk2\t5\"\n", "--key-column id", "--quote none"),
        (b"shop|1001\nshop|1002\n", "--key-column 1", "--delimiter '|'"),
        (b"id, sha256,\nk1,1,\n", "--key-column 1", "--header or --no-header"),
        (b" id | n\n----+---\n a  | 1\n", "--key-column id", "psql --csv"),
        (b"id,n\na,1\nb\n", "--key-column id", "line 3: expected 2 fields"),
        (b"id,n\na,1\nb,c,2\n", "--key-column id", "found 3"),
        (b"id,n\n,1\n", "--key-column id", "empty or NULL"),
        (b"id,n\na,\"1\nb,2\n", "--key-column id", "line 2: a quoted field is not closed"),
        (b"id,n\na,\"1\nb,\"2\n", "--key-column id", "after its closing quote"),
        (b"id,n\na,\"x\ny\"\n\xe9,2\n", "--key-column id", "line 4: column \"id\" is not UTF-8; pass --encoding"),
        (b"id\tn\na\\\\b\t1\n", "--key-column id", "--escape"),
        (b"id\tn\n\\N\t1\n", "--key-column id", "--escape"),
        (b"id,id\n1,2\n", "--key-column id", "several columns named id"),
        (b"key,n\n1,2\n", "--key-column id", "the first row is \"key,n\""),
        (b"{\"id\":1}\n", "--key-column id", "--key /FIELD"),
        (b"id,name\n1,2\n", "--key-column 1", "--header or --no-header"),
        (b"a;1,5\n", "--key-column 1", "--delimiter"),
        (b"a,1\n", "--key-column 0", "no column 0"),
        (b"a,b:1\n", "--key-column 1 --key-column 2", "--key-separator"),
        (b"a\0n\0n\0\n\0", "", "--encoding utf-16le"),
        (b"\xff\xfea\0\n\0\0\xd8\n\0", "", "not valid UTF-16LE"),
        (&zipped[..zipped.len() - 3], "", "gzip data is truncated"),
        (b"PK\x03\x04\x14\0...", "", "save a spreadsheet as CSV"),
    ];
    for (input, options, cause) in cases {
        let error = read(input, options).expect_err(cause);
        assert!(error.contains(cause), "expected {cause:?} in: {error}");
    }
}

#[test]
fn a_table_is_not_mistaken_for_a_list_of_keys() {
    let check = |name, text: &str| reject_table(Box::new(Cursor::new(text.to_owned())), name).map_err(|error| error.to_string());
    for (name, text) in [
        ("-", "eu:a,1\neu:b,2\n"),
        ("-", "eu:a\t1\n"),
        ("-", "\"eu:a\"\n\"eu:b\"\n"),
        ("-", "id;time\neu:a;2026-12-24 10:00:00\n"),
        ("-", "eu:a|2026-12-24 10:00:00+00\n"),
        ("keys.CSV", "Report\n\nby ann\nid;n\n"),
    ] {
        assert!(check(name, text).is_err_and(|error| error.contains("--key-column")), "{text}");
    }
    assert!(check("-", "[\n{\"key\":\"a\"}\n]").is_err_and(|error| error.contains("JSON array")));
    for text in ["", "eu:a\neu:b,c\n", "eu:shop|1\neu:shop|2\n", "eu:a;b\n", "{\"key\":\"eu:a\",\"first_seen_ms\":1}\n"] {
        assert_eq!(check("keys.txt", text), Ok(()), "{text}");
    }
    assert_eq!(check("keys.csv", "eu:a\neu:b\n"), Ok(()));
}

#[track_caller]
fn assert_rejected(input: impl AsRef<[u8]>, options: &str, cause: &str) {
    let result = read(input.as_ref(), options);
    assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{} with {options:?}: {result:?}", quoted(input.as_ref()));
}

fn warnings(input: &str, options: &str) -> String {
    let format = Options::parse_from(["test"].into_iter().chain(options.split_whitespace())).format;
    let mut reader = Reader::new(Box::new(Cursor::new(input.to_owned())), &format, &ExtraColumns::default(), 1 << 20);
    while reader.advance().expect("the input is readable").is_some() {}
    reader.warnings(true).concat()
}

#[test]
fn ids_damaged_by_a_spreadsheet_are_rejected() {
    let rounded = ["9.87654E+17", "9,87654E+17", "9.87654321098765E+017", "9.9e+17", "9.87654E17", "1E+18", "-9.8E+17", "eu:9.8E+17"];
    for id in rounded.into_iter().chain(["#N/A", "#NV", "#DIV/0!", "#¡VALOR!", "Err:502"]) {
        for (text, options) in
            [(format!("{id}\n"), ""), (format!("n;id\n1;{id}\n"), "--key-column id"), (format!("{{\"id\":\"{id}\"}}\n"), "--key /id")]
        {
            assert_rejected(&text, options, "spreadsheet");
            assert_keys(&text, &format!("{options} --verbatim"), &[id]);
            assert!(warnings(&text, &format!("{options} --verbatim")).contains("spreadsheet"), "{text}");
        }
        assert_rejected(format!("shop;id\na;{id}\n"), "--key-column shop --key-column id", "spreadsheet");
    }
    assert_rejected("\"9,87654E+17\"\n", "", "spreadsheet");
    assert_keys("1e18\n5e123456\n1.5e3\nv1.2e+18\n", "", &["1e18", "5e123456", "1.5e3", "v1.2e+18"]);
    assert_keys("id,amount\n7,1.5E+18\n", "--key-column id", &["7"]);
    assert!(warnings("987654321098765000\n987654321098766000\n987654321098765001\n", "").contains("rounded"));
    assert_eq!(warnings("987654321098765000\n987654321098765001\n", ""), "");
}

#[test]
fn screen_output_of_database_clients_is_rejected() {
    for text in [
        "+----+\n| id |\n+----+\n| k1 |\n+----+\n",
        " id \n----\n k1\n(1 row)\n",
        " id | n\n────┼───\n k1 | 1\n",
        "┌────┐\n│ id │\n├────┤\n│ k1 │\n└────┘\n",
        "| id | n |\n|----|---|\n| k1 | 1 |\n",
        "id,n\n--,-\nk1,1\n",
        "*********** 1. row ***********\nid: k1\n",
        "-[ RECORD 1 ]\nid | k1\n",
        "1) \"k1\"\n2) \"k2\"\n",
    ] {
        for options in ["", "--key-column id", "--key-column 1 --header"] {
            assert_rejected(text, options, "screen output");
        }
        assert_keys(text, "--verbatim", &text.lines().collect::<Vec<_>>());
    }
    assert_rejected("id\nk1\n(1 row)\n", "", "line 3: this looks like a database client's screen output");
    assert_keys("id\nk1\n\n(1 row affected)\n", "--key-column id", &["k1"]);
    for text in ["Starting\n--------\nready\n", "   id = k1\n", "'k1'\n", "| k1 |\n"] {
        assert!(warnings(text, "").contains("screen output"), "{text}");
    }
    assert_keys("---\na: 1\n---\n", "", &["---", "a: 1", "---"]);
    assert!(warnings(" k1\n k2\n\n", "").contains("--trim"));
    assert_eq!(warnings("error\n  at main\n", ""), "");
}

#[test]
fn a_dump_of_one_column_needs_the_escape_option() {
    assert_rejected("k1\nCORP\\\\ann\n", "", "line 2: \"CORP\\\\ann\" may contain an escape");
    assert_rejected(r"{CORP}\\ann", "", "--escape");
    assert_rejected("\\N\n", "", "--escape");
    assert_rejected("\\N\n", "--escape backslash", "NULL");
    assert_rejected("a\\\nb\n", "--escape backslash", "continues on the next line");
    assert_keys("CORP\\\\ann\na\\tb\n", "--escape backslash", &["CORP\\ann", "a\tb"]);
    assert_keys("CORP\\\\ann\n", "--escape none", &["CORP\\\\ann"]);
    for line in [r"CORP\ann", r"\\server\share", r#"{"path":"a\\b"}"#, r"C:\temp", r"cannot open the file a\\b"] {
        assert_keys(line, "", &[line]);
    }
    assert!(warnings("a\\tb\n", "").contains("--escape backslash"));
}

#[test]
fn data_above_the_header_is_rejected() {
    for text in ["a1,x\nid,n\nk1,y\n", "a1,\r\nid,n\r\n", "a1\t\nid\tn\n", "a1\nid\nk1\n", "1;a b\nn;id\n", "#1001,\"x\ny\"\nid,n\n"] {
        assert_rejected(text, "--key-column id", "line 1: ");
        assert_rejected(text, "--key-column id", "above the header");
    }
    for title in ["Orders\n", "Account:,7\n", "Open orders,\n", "# id list, sorted\n", "Exported,today\n\n"] {
        assert_keys(format!("{title}id,n\nk1,y\n"), "--key-column id", &["k1"]);
        assert!(warnings(&format!("{title}id,n\nk1,y\n"), "--key-column id").contains("above the header"));
    }
}

#[test]
fn concatenated_files_must_have_the_same_columns_and_encoding() {
    for second in ["city,id", "\u{feff}City,ID", "zip,id", "city,order_id", "line1,city,id", "2,Bonncity,id", "id;city", "\u{feff}town,key"]
    {
        assert_rejected(format!("id,city\n1,Rome\n{second}\nOslo,2\n"), "--key-column id", "line 3: this looks like the header");
    }
    assert_keys("email,channel\nann@example.com,email\n", "--key-column email", &["ann@example.com"]);
    assert!(warnings("user,role\nann,admin\nteam,user\n", "--key-column user").contains("may be a header"));
    assert!(warnings("a1,x\nid,n\nk1,y\n", "--key-column 1 --header").contains("may be a header"));
    assert!(warnings("id,n\nk1,1\nTotal,1\n", "--key-column id").contains("a total"));
    assert_rejected("id\n1\nid\n2\n", "--key-column id", "second file");
    assert_rejected("k1\u{feff}k2\n", "", "byte order mark");
    assert_keys("id,city\n1,Rome\n\u{feff}\"ID\",\"City\"\r\n2,id\n", "--key-column id", &["1", "2"]);
    assert_keys("\u{feff}id\n1\n\u{feff}id\n2\n", "--key-column id", &["1", "2"]);
    assert_keys("\u{feff}k1\n\u{feff}k2\n", "", &["k1", "k2"]);
    let text = "\u{feff}id\nk11\n";
    let files = [text.into(), utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)];
    for (first, second) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        for options in ["", "--key-column id"] {
            let cause = if first == 0 { "line 3 contains a NUL byte" } else { "line 3: a file in another encoding" };
            assert_rejected([&files[first][..], &files[second]].concat(), options, cause);
        }
    }
    assert_rejected("k1\n\u{feff}k2\n", "--encoding windows-1252", "another encoding");
}

#[test]
fn a_second_header_with_digits_in_its_names_is_noticed() {
    for second in ["address2,id", "2025,id"] {
        assert_rejected(format!("id,n\nk1,x\n\u{feff}{second}\nx,k2\n"), "--key-column id", "second file");
        assert!(warnings(&format!("id,n\nk1,x\n{second}\nx,k2\n"), "--key-column id").contains("may be a header"));
    }
}

#[test]
fn values_that_equal_column_names_are_data() {
    assert_keys("user,email,channel\nbob1,b@x.c,sms\nann,,email\n", "--key-column user", &["bob1", "ann"]);
    assert_keys("email,phone,preferred,fallback\na@b.c,+1555,email,phone\n", "--key-column email", &["a@b.c"]);
    assert_keys("user,role\nu1001,editor\nguest,user\n", "--key-column user", &["u1001", "guest"]);
    assert_keys("user,role\n1,editor\nguest,user\nanon,tier2\n2,user\n", "--key-column user", &["1", "guest", "anon", "2"]);
    assert_keys("word\napple\nword\nword\n", "--key-column word", &["apple", "word", "word"]);
    assert_keys("admin\nu1\nadmin\nu2\n", "--key-column admin", &["u1", "admin", "u2"]);
    assert_keys("login,admin\nu1,no\nadmin,yes\nu2,no\n", "--key-column login", &["u1", "admin", "u2"]);
    assert_keys("user,role,admin\nu1,editor,no\nadmin,user,yes\n", "--key-column user", &["u1", "admin"]);
    assert_keys("user,role,manager\nu1,editor,none\nguest,user,none\nanon,user,u1\n", "--key-column user", &["u1", "guest", "anon"]);
    assert_keys("id,user,channel,email\n1001,u1,sms,a@b.c\nabc,user,email,\n", "--key-column id", &["1001", "abc"]);
    assert_keys("key,value\ntimeout,30\nsort_by,key\nregion,eu\n", "--key-column key", &["timeout", "sort_by", "region"]);
}

#[test]
fn text_that_only_resembles_an_error_value_is_a_key() {
    let keys = ["#WOW!", "#WHY?", "#123!", "#привет!", "#🎉!", "tag:#SALE!"];
    assert_keys(keys.join("\n"), "", &keys);
    assert_eq!(warnings(&keys.join("\n"), ""), "");
}

#[test]
fn a_rare_line_that_resembles_damage_is_read_in_a_log_but_not_in_a_key_column() {
    for odd in ["#N/A", "#WERT!", "Err:502", "1.5E+18", "(7 rows)", "7 rows selected."] {
        for line in [2, 150, 300] {
            let mut lines: Vec<String> = (0..299).map(|n| format!("k{n}")).collect();
            lines.insert(line - 1, odd.to_owned());
            let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
            let is_footer = odd.contains("rows");
            if !is_footer {
                assert_rejected(lines.join("\n"), "--key-column k0", &format!("line {line}: "));
            }
            for (options, keys) in [("", &lines[..]), ("--key-column k0", &lines[1..])].into_iter().take(1 + usize::from(is_footer)) {
                assert_keys(lines.join("\n"), options, keys);
                assert!(warnings(&lines.join("\n"), options).contains(&format!("line {line} was read as data")), "{odd} at {line}");
            }
        }
    }
}

#[test]
fn frequent_or_repeated_damage_is_rejected_in_a_long_file() {
    let keys = "k1\n".repeat(300);
    assert_rejected(format!("1.5E+18\n1.6E+18\n{keys}"), "", "line 2: ");
    assert_rejected(format!("#N/A\n{keys}#N/A\n"), "", "line 302: ");
    assert_rejected(format!("id\n{keys}(300 rows)\n"), "", "screen output");
}

#[test]
fn a_second_header_with_partly_different_names_is_rejected() {
    for text in ["id,a,b,c\n1,x,y,z\na,b,id,d\n", "id,qty,price\n7,1,5\nqty,id,cost\n", "id,name,line1\n1,Ann,x\nname,uid,line1\nBob,2,y\n"]
    {
        assert_rejected(text, "--key-column id", "line 3: this looks like the header");
    }
    for text in [
        "id,amount\no1,x\ntotal,id\n7,o2\n",
        "id,amount,state\n1,5,x\nprice,id,state\n",
        "id,name,plan\na@b.c,Ann,pro\nfull_name,id,plan\n",
    ] {
        assert_rejected(text, "--key-column id", "line 3: this looks like the header");
    }
}
