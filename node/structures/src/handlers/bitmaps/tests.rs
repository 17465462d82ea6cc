use crate::tests::Database;

#[test]
fn bits_count_from_the_most_significant_one_and_keep_the_expiry() {
    let mut database = Database::default();
    assert_eq!(database.call("SET b a EX 9; SETBIT b 6 1; GET b; TTL b; GETBIT b 6; GETBIT b 99"), "+OK :0 c :9 :1 :0");
    assert_eq!((database.call("SETBIT b 6 1").as_str(), database.writes), (":1", 0));
    assert_eq!(database.call("SETBIT b 4294967295 1; STRLEN b; TTL b"), ":0 :536870912 :9");
    assert!(database.call("SETBIT b 4294967296 1").contains("out of range"));
}

#[test]
fn ranges_are_in_bytes_or_bits() {
    let mut database = Database::default();
    database.call("BITFIELD b SET u13 3 8191");
    assert_eq!(database.call("BITCOUNT b; BITCOUNT b -1 -1; BITCOUNT b 4 9 BIT; BITCOUNT b 5 4 BIT"), ":13 :8 :6 :0");
    assert_eq!(database.call("BITPOS b 1; BITPOS b 1 5 9 BIT; BITPOS b 0 1; BITPOS b 0 1 1"), ":3 :5 :16 :-1");
}

#[test]
fn shorter_operands_are_padded_with_zeros() {
    let mut database = Database::default();
    database.call("MSET short c long ab");
    assert_eq!(database.call("BITOP AND r short long; GET r; BITOP OR r short long; GET r"), ":2 a\0 :2 cb");
    assert_eq!(database.call("BITOP NOT r missing; EXISTS r"), ":0 :0");
}

#[test]
fn fields_wrap_saturate_or_fail() {
    for (overflow, expected) in [("WRAP", ":-15 :-15"), ("SAT", ":15 :15"), ("FAIL", "_ :14")] {
        let command = format!("BITFIELD b SET i5 #1 14 OVERFLOW {overflow} INCRBY i5 5 3 GET i5 5");
        assert_eq!(Database::default().call(&command), format!("*3 :0 {expected}"));
    }
}

#[test]
fn one_program_can_access_many_bits_of_a_large_bitmap() {
    let mut database = Database::default();
    database.call("SETBIT b 8388607 1");
    for (command, reply) in [("GETBIT b #", ":0"), ("SETBIT b # 1", ":0"), ("GETBIT b #", ":1")] {
        let batch: Vec<_> = (0..500).map(|offset| command.replace('#', &offset.to_string())).collect();
        assert_eq!(database.call(&batch.join("; ")), [reply; 500].join(" "));
    }
    assert_eq!(database.call("GETBIT b 0; GETBIT other 0; GETBIT b 0; DEL b; GETBIT b 0"), ":1 :0 :1 :1 :0");
}
