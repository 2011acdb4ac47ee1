//! The encoding of D-Bus values, as far as firewalld's methods need it (D-Bus Specification,
//! "Marshaling").

/// Depth of containers that the specification allows.
const DEPTH_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Byte(u8),
    /// Also a boolean, when it is read.
    Number(u32),
    Signed(i32),
    Text(String),
    Path(String),
    Signature(String),
    /// With the signature of its elements.
    Array(String, Vec<Value>),
    /// A structure, or an entry of a dictionary.
    Fields(Vec<Value>),
    /// With the signature of its content.
    Variant(String, Box<Value>),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl Value {
    pub fn variant(content: Self) -> Self {
        Self::Variant(content.signature(), Box::new(content))
    }

    pub fn text(&self) -> &str {
        match self {
            Self::Text(text) | Self::Path(text) | Self::Signature(text) => text,
            Self::Variant(_, content) => content.text(),
            _ => "",
        }
    }

    pub fn number(&self) -> Option<u32> {
        match self {
            Self::Byte(byte) => Some((*byte).into()),
            Self::Number(number) => Some(*number),
            Self::Variant(_, content) => content.number(),
            _ => None,
        }
    }

    pub fn items(&self) -> &[Self] {
        match self {
            Self::Array(_, items) | Self::Fields(items) => items,
            _ => &[],
        }
    }

    /// Returns the keys and values of a dictionary.
    pub fn entries(&self) -> impl Iterator<Item = (&Self, &Self)> {
        self.items()
            .iter()
            .filter_map(|entry| Some((entry.items().first()?, entry.items().get(1)?)))
    }

    pub(super) fn signature(&self) -> String {
        match self {
            Self::Byte(_) => "y".to_owned(),
            Self::Number(_) => "u".to_owned(),
            Self::Signed(_) => "i".to_owned(),
            Self::Text(_) => "s".to_owned(),
            Self::Path(_) => "o".to_owned(),
            Self::Signature(_) => "g".to_owned(),
            Self::Array(element, _) => format!("a{element}"),
            Self::Fields(all) => {
                format!("({})", all.iter().map(Self::signature).collect::<String>())
            }
            Self::Variant(..) => "v".to_owned(),
        }
    }

    /// Appends the value in little-endian order.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        pad(out, &self.signature());
        match self {
            Self::Byte(byte) => out.push(*byte),
            Self::Number(number) => out.extend(number.to_le_bytes()),
            Self::Signed(number) => out.extend(number.to_le_bytes()),
            Self::Text(text) | Self::Path(text) => {
                out.extend(length(text.len()).to_le_bytes());
                out.extend(text.bytes().chain([0]));
            }
            Self::Signature(text) => {
                out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
                out.extend(text.bytes().chain([0]));
            }
            Self::Array(element, items) => {
                let at = out.len();
                out.extend([0; 4]);
                pad(out, element);
                let start = out.len();
                items.iter().for_each(|item| item.write(out));
                let size = length(out.len() - start);
                out[at..at + 4].copy_from_slice(&size.to_le_bytes());
            }
            Self::Fields(all) => all.iter().for_each(|field| field.write(out)),
            Self::Variant(signature, content) => {
                Self::Signature(signature.clone()).write(out);
                content.write(out);
            }
        }
    }
}

pub(super) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

fn alignment(signature: &str) -> usize {
    match signature.bytes().next() {
        Some(b'y' | b'g' | b'v') => 1,
        Some(b'(' | b'{') => 8,
        _ => 4,
    }
}

fn pad(out: &mut Vec<u8>, signature: &str) {
    out.resize(out.len().next_multiple_of(alignment(signature)), 0);
}

/// Splits a signature after its first complete type.
fn split(signature: &str) -> Option<(&str, &str)> {
    let mut open = 0;
    let end = signature.bytes().position(|code| {
        open += i32::from(b"({".contains(&code)) - i32::from(b")}".contains(&code));
        open == 0 && code != b'a'
    })?;
    signature.split_at_checked(end + 1)
}

/// A position in a message.
pub(super) struct Reader<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
}

impl Reader<'_> {
    /// Reads one value for each type of a signature. Returns `None` for other types than those of
    /// [`Value`].
    pub(super) fn values(&mut self, mut signature: &str, depth: usize) -> Option<Vec<Value>> {
        let mut values = Vec::new();
        while !signature.is_empty() {
            let (first, rest) = split(signature)?;
            values.push(self.value(first, depth)?);
            signature = rest;
        }
        Some(values)
    }

    fn value(&mut self, signature: &str, depth: usize) -> Option<Value> {
        self.at = self.at.next_multiple_of(alignment(signature));
        let (code, inner) = signature.split_at_checked(1).filter(|_| depth < DEPTH_MAX)?;
        Some(match code {
            "y" => Value::Byte(self.take(1)?[0]),
            "u" | "b" => Value::Number(self.number()?),
            "i" => Value::Signed(self.number()?.cast_signed()),
            "s" | "o" => {
                let size = self.number()? as usize;
                let text = self.text(size)?;
                if code == "s" { Value::Text(text) } else { Value::Path(text) }
            }
            "g" | "v" => {
                let size = self.take(1)?[0].into();
                let text = self.text(size)?;
                if code == "g" {
                    return Some(Value::Signature(text));
                }
                let content = self.value(&text, depth + 1)?;
                Value::Variant(text, Box::new(content))
            }
            "a" => {
                let size = self.number()? as usize;
                self.at = self.at.next_multiple_of(alignment(inner));
                let (end, mut items) = (self.at + size, Vec::new());
                while self.at < end {
                    items.push(self.value(inner, depth + 1)?);
                }
                Value::Array(inner.to_owned(), items)
            }
            "(" | "{" => {
                let fields = inner.strip_suffix([')', '}']).filter(|it| !it.is_empty())?;
                Value::Fields(self.values(fields, depth + 1)?)
            }
            _ => return None,
        })
    }

    fn take(&mut self, count: usize) -> Option<&[u8]> {
        self.at += count;
        self.bytes.get(self.at - count..self.at)
    }

    /// Reads a number in the order that the first byte of the message names.
    pub(super) fn number(&mut self) -> Option<u32> {
        let bytes: [u8; 4] = self.take(4)?.try_into().ok()?;
        let is_big = self.bytes.first() == Some(&b'B');
        Some(if is_big { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) })
    }

    fn text(&mut self, size: usize) -> Option<String> {
        Some(String::from_utf8_lossy(&self.take(size + 1)?[..size]).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dictionary_is_aligned_and_read_back_but_not_when_cut_short() {
        let list = Value::Array("s".to_owned(), vec!["x".into()]);
        let entry = Value::Fields(vec!["k".into(), Value::variant(list)]);
        let value = Value::Array("{sv}".to_owned(), vec![entry]);
        let mut bytes = Vec::new();
        value.write(&mut bytes);
        assert_eq!(bytes, b"\x16\0\0\0\0\0\0\0\x01\0\0\0k\0\x02as\0\0\0\x06\0\0\0\x01\0\0\0x\0");
        let read = |end| Reader { bytes: &bytes[..end], at: 0 }.values("a{sv}", 0);
        assert_eq!(read(bytes.len()), Some(vec![value]));
        assert!((0..bytes.len()).all(|end| read(end).is_none()));
    }
}
