//! The byte that starts a value or another record of a file.

/// Redis and Valkey share the types up to [`STREAM_3`] and the opcodes from [`SLOT_SIZES`] on, and assign the others independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Valkey,
}

impl Dialect {
    /// Whether `tag` is a known type of values.
    pub(super) const fn has_type(self, tag: u8) -> bool {
        matches!(
            (self, tag),
            (_, STRING..=MODULE | HASH_ZIPMAP..=STREAM_3)
                | (Self::Valkey, VALKEY_HASH_TTLS)
                | (Self::Redis, REDIS_HASH_TTLS_PRE_RELEASE..=REDIS_HASH_TEMPLATE_ARRAY_REF)
        )
    }
}

pub(super) const STRING: u8 = 0;
pub(super) const LIST: u8 = 1;
pub(super) const SET: u8 = 2;
pub(super) const SORTED_SET_TEXT: u8 = 3;
pub(super) const HASH: u8 = 4;
pub(super) const SORTED_SET: u8 = 5;
pub(super) const MODULE_PRE_RELEASE: u8 = 6;
pub(super) const MODULE: u8 = 7;
pub(super) const HASH_ZIPMAP: u8 = 9;
pub(super) const LIST_ZIPLIST: u8 = 10;
pub(super) const SET_INTSET: u8 = 11;
pub(super) const SORTED_SET_ZIPLIST: u8 = 12;
pub(super) const HASH_ZIPLIST: u8 = 13;
pub(super) const LIST_ZIPLISTS: u8 = 14;
pub(super) const STREAM_1: u8 = 15;
pub(super) const HASH_LISTPACK: u8 = 16;
pub(super) const SORTED_SET_LISTPACK: u8 = 17;
pub(super) const LIST_LISTPACKS: u8 = 18;
pub(super) const STREAM_2: u8 = 19;
pub(super) const SET_LISTPACK: u8 = 20;
pub(super) const STREAM_3: u8 = 21;

pub(super) const VALKEY_HASH_TTLS: u8 = 22;
pub(super) const VALKEY_SLOT_IMPORT: u8 = 243;

pub(super) const REDIS_HASH_TTLS_PRE_RELEASE: u8 = 22;
pub(super) const REDIS_HASH_LISTPACK_TTLS_PRE_RELEASE: u8 = 23;
pub(super) const REDIS_HASH_TTLS: u8 = 24;
pub(super) const REDIS_HASH_LISTPACK_TTLS: u8 = 25;
pub(super) const REDIS_STREAM_4: u8 = 26;
pub(super) const REDIS_STREAM_5: u8 = 27;
pub(super) const REDIS_ARRAY: u8 = 28;
pub(super) const REDIS_HASH_TEMPLATE_LISTPACK: u8 = 29;
pub(super) const REDIS_HASH_TEMPLATE_LISTPACK_REF: u8 = 30;
pub(super) const REDIS_HASH_TEMPLATE_ARRAY: u8 = 31;
pub(super) const REDIS_HASH_TEMPLATE_ARRAY_REF: u8 = 32;
pub(super) const REDIS_ENTERPRISE_IDLE_TIME: u8 = 107;
pub(super) const REDIS_ENTERPRISE_SLOT: u8 = 121;
pub(super) const REDIS_HASH_TEMPLATE: u8 = 242;
pub(super) const REDIS_KEY_METADATA: u8 = 243;

pub(super) const SLOT_SIZES: u8 = 244;
pub(super) const LIBRARY: u8 = 245;
pub(super) const LIBRARY_PRE_RELEASE: u8 = 246;
pub(super) const MODULE_DATA: u8 = 247;
pub(super) const IDLE_TIME: u8 = 248;
pub(super) const FREQUENCY: u8 = 249;
pub(super) const PROPERTY: u8 = 250;
pub(super) const DATABASE_SIZES: u8 = 251;
pub(super) const EXPIRY_MS: u8 = 252;
pub(super) const EXPIRY_SECONDS: u8 = 253;
pub(super) const DATABASE: u8 = 254;
pub(super) const END: u8 = 255;
