//! Converts values to JSON, and refuses those that would be read back differently.
//!
//! JSON loses information: `None`, `Some(None)`, `Some(())` and `Some(f64::NAN)` are all `null`, and an untagged enum is read as the first
//! variant that fits. Whether a value survives depends on its `Deserialize`, which may restore what is missing, so serialization alone cannot
//! decide. Values need not implement `PartialEq`, so we compare digests of the calls that their `Serialize` makes. A digest allocates nothing.

use serde::de::DeserializeOwned;
use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};
use std::hash::{Hash, Hasher};

/// Returns the JSON of a value. Fails if the JSON cannot be parsed back, or if the result is another value.
pub(super) fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    if digest(&serde_json::from_slice::<V>(&json)?)? != digest(value)? {
        return Err(Error::custom(
            "it would be read back as a different value; look for NaN, an infinity, `Some(None)`, `Some(())`, \
             an ambiguous untagged enum, or a field that is written but not read",
        ));
    }
    Ok(json)
}

fn digest<T: Serialize + ?Sized>(value: &T) -> Result<u64> {
    value.serialize(Digest::default())
}

fn hash(value: impl Hash) -> u64 {
    let mut digest = Digest::default();
    value.hash(&mut digest);
    digest.finish()
}

#[derive(Default)]
struct Digest {
    state: u64,
    /// The digest of the map key whose value comes next.
    key: u64,
}

impl Digest {
    /// A sum ignores the order of the parts, which differs between equal hash maps or hash sets.
    fn add(&mut self, key: impl Hash, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.state = self.state.wrapping_add(hash((key, digest(value)?)));
        Ok(())
    }
}

impl Hasher for Digest {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        /// 2^64 divided by the golden ratio.
        const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            let product = u128::from(self.state ^ u64::from_le_bytes(word)) * u128::from(MULTIPLIER);
            self.state = (product as u64 ^ (product >> 64) as u64).wrapping_add(chunk.len() as u64);
        }
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.state
    }
}

/// Defines methods that hash their own name, their arguments and the digest of the value that they wrap, if any.
macro_rules! values {
    ($($method:ident($($name:ident: $type:ty),* $(; $inner:ident)?))*) => {$(
        #[inline]
        fn $method$(<$inner: Serialize + ?Sized>)?(self, $($name: $type,)* $(value: &$inner)?) -> Result<u64> {
            Ok(hash((stringify!($method), $($name,)* $(digest::<$inner>(value)?)?)))
        }
    )*};
}

/// Defines methods that begin a collection. The length is only a hint, so they ignore it.
macro_rules! collections {
    ($($method:ident($($name:ident: $type:ty),*; $length:ty) -> $associated:ident)*) => {$(
        type $associated = Self;

        fn $method(self, $($name: $type,)* _: $length) -> Result<Self> {
            Ok(Self { state: hash((stringify!($method), $($name),*)), key: 0 })
        }
    )*};
}

impl Serializer for Digest {
    type Ok = u64;
    type Error = Error;

    values! {
        serialize_i8(n: i8) serialize_i16(n: i16) serialize_i32(n: i32) serialize_i64(n: i64) serialize_i128(n: i128)
        serialize_u8(n: u8) serialize_u16(n: u16) serialize_u32(n: u32) serialize_u64(n: u64) serialize_u128(n: u128)
        serialize_bool(flag: bool) serialize_char(character: char)
        serialize_none() serialize_some(; T) serialize_unit()
        serialize_unit_struct(name: &'static str)
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str)
        serialize_newtype_struct(name: &'static str; T)
        serialize_newtype_variant(name: &'static str, index: u32, variant: &'static str; T)
    }

    collections! {
        serialize_seq(; Option<usize>) -> SerializeSeq
        serialize_map(; Option<usize>) -> SerializeMap
        serialize_tuple(; usize) -> SerializeTuple
        serialize_struct(name: &'static str; usize) -> SerializeStruct
        serialize_tuple_struct(name: &'static str; usize) -> SerializeTupleStruct
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str; usize) -> SerializeTupleVariant
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str; usize) -> SerializeStructVariant
    }

    fn serialize_str(self, text: &str) -> Result<u64> {
        Ok(hash(("str", self.serialize_bytes(text.as_bytes())?)))
    }

    /// The order of the bytes is ignored too, because a type may write a hash set as one string. JSON itself never reorders them.
    fn serialize_bytes(self, bytes: &[u8]) -> Result<u64> {
        Ok(hash(("bytes", bytes.len(), bytes.iter().map(|byte| u64::from(*byte).pow(2)).sum::<u64>())))
    }

    fn serialize_f32(self, number: f32) -> Result<u64> {
        Ok(hash(("f32", self.serialize_f64(number.into())?)))
    }

    /// All NaNs count as the same value.
    fn serialize_f64(self, number: f64) -> Result<u64> {
        Ok(hash(("f64", (!number.is_nan()).then_some(number.to_bits()))))
    }
}

/// Implements the traits that receive the parts of a collection.
macro_rules! parts {
    ($($trait:ident::$method:ident($($key:ident)?))*) => {$(
        impl ser::$trait for Digest {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Result<()> {
                self.add(($($key,)?), value)
            }

            fn end(self) -> Result<u64> {
                Ok(self.state)
            }
        }
    )*};
}

parts! {
    SerializeSeq::serialize_element() SerializeTuple::serialize_element()
    SerializeTupleStruct::serialize_field() SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(key) SerializeStructVariant::serialize_field(key)
}

impl ser::SerializeMap for Digest {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.key = digest(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.add(self.key, value)
    }

    fn end(self) -> Result<u64> {
        Ok(self.state)
    }
}
