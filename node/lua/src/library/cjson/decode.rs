//! `cjson.decode`

use std::ffi::c_int;

use mlua_sys as ffi;

use super::{Settings, settings};
use crate::vm::raw;
use crate::vm::raw::State;
use crate::vm::scratch::Output;

/// A JSON token. The contents of a string token are in the reader's buffer.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    String,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

impl Token {
    /// Returns the name used in error messages.
    fn name(self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::String => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Error(reason) => reason,
        }
    }
}

struct Reader<'a> {
    /// The input. Like every Lua string, it is followed by a NUL.
    text: &'a [u8],
    /// Offset of the next byte.
    at: usize,
    /// Offset of the last token, or of the error within it.
    index: usize,
    settings: &'a Settings,
    depth: i32,
    string: Output<'a>,
}

pub(super) unsafe extern "C-unwind" fn decode(state: State) -> c_int {
    // SAFETY: the input stays at stack index 1, the VM owns the buffer, and parsing raises only out-of-memory errors.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            raw::bad_argument(state, 1, c"expected 1 argument");
        }
        let text = raw::check_string(state, 1);
        if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
            raw::fail(
                state,
                "JSON parser does not support UTF-16 or UTF-32".into(),
            );
        }
        let mut reader = Reader {
            text,
            at: 0,
            index: 0,
            settings: settings(state),
            depth: 0,
            string: Output::new(state),
        };
        let token = reader.next();
        let read = reader
            .push(state, token)
            .and_then(|()| match reader.next() {
                Token::End => Ok(()),
                other => Err(reader.expected("the end", other)),
            });
        if let Err(reason) = read {
            raw::fail(state, reason);
        }
    }
    1
}

impl Reader<'_> {
    fn expected(&self, what: &str, found: Token) -> String {
        let position = self.index + 1;
        format!(
            "Expected {what} but found {} at character {position}",
            found.name()
        )
    }

    /// Parses and pushes the value that starts with `token`.
    unsafe fn push(&mut self, state: State, token: Token) -> Result<(), String> {
        // SAFETY: only an out-of-memory error can be raised, and this frame owns nothing that needs dropping.
        unsafe {
            match token {
                Token::String => self.string.push_string(),
                Token::Number(x) => ffi::lua_pushnumber(state, x),
                Token::Boolean(yes) => ffi::lua_pushboolean(state, c_int::from(yes)),
                Token::Null => ffi::lua_pushlightuserdata(state, std::ptr::null_mut()),
                Token::ObjectBegin => return self.push_object(state),
                Token::ArrayBegin => return self.push_array(state),
                other => return Err(self.expected("value", other)),
            }
        }
        Ok(())
    }

    unsafe fn descend(&mut self, state: State) -> Result<(), String> {
        self.depth += 1;
        // SAFETY: only reserves stack slots.
        let has_stack_space = unsafe { ffi::lua_checkstack(state, 4) != 0 };
        match self.depth <= self.settings.decode_max_depth && has_stack_space {
            true => Ok(()),
            false => Err(format!(
                "Found too many nested data structures ({}) at character {}",
                self.depth, self.at
            )),
        }
    }

    unsafe fn push_object(&mut self, state: State) -> Result<(), String> {
        // SAFETY: as for `push`; the table is below the key and value.
        unsafe {
            self.descend(state)?;
            ffi::lua_createtable(state, 0, 0);
            let mut token = self.next();
            while token != Token::ObjectEnd {
                if token != Token::String {
                    return Err(self.expected("object key string", token));
                }
                self.string.push_string();
                let colon = self.next();
                if colon != Token::Colon {
                    return Err(self.expected("colon", colon));
                }
                let value = self.next();
                self.push(state, value)?;
                ffi::lua_rawset(state, -3);
                token = match self.next() {
                    Token::ObjectEnd => break,
                    Token::Comma => self.next(),
                    other => return Err(self.expected("comma or object end", other)),
                };
                if token == Token::ObjectEnd {
                    return Err(self.expected("object key string", token));
                }
            }
            self.depth -= 1;
        }
        Ok(())
    }

    unsafe fn push_array(&mut self, state: State) -> Result<(), String> {
        // SAFETY: as for `push`; the table is below the element.
        unsafe {
            self.descend(state)?;
            ffi::lua_createtable(state, 0, 0);
            let mut token = self.next();
            if token != Token::ArrayEnd {
                for i in 1.. {
                    self.push(state, token)?;
                    ffi::lua_rawseti_(state, -2, i);
                    token = match self.next() {
                        Token::ArrayEnd => break,
                        Token::Comma => self.next(),
                        other => return Err(self.expected("comma or array end", other)),
                    };
                }
            }
            self.depth -= 1;
        }
        Ok(())
    }

    fn peek(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn next(&mut self) -> Token {
        while matches!(self.peek(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.index = self.at;
        let single = match self.peek(0) {
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b':' => Token::Colon,
            b',' => Token::Comma,
            0 => return Token::End,
            b'"' => return self.read_string(),
            b'-' | b'0'..=b'9' => return self.read_number(),
            _ => return self.read_word(),
        };
        self.at += 1;
        single
    }

    fn read_word(&mut self) -> Token {
        const WORDS: [(&[u8], Token); 3] = [
            (b"true", Token::Boolean(true)),
            (b"false", Token::Boolean(false)),
            (b"null", Token::Null),
        ];
        let rest = &self.text[self.at..];
        if let Some((word, token)) = WORDS.iter().find(|(word, _)| rest.starts_with(word)) {
            self.at += word.len();
            return *token;
        }
        let is_invalid_number = matches!(rest[0], b'i' | b'I' | b'n' | b'N' | b'+');
        match is_invalid_number && self.settings.decode_invalid && self.is_invalid_number() {
            true => self.read_number(),
            false => Token::Error("invalid token"),
        }
    }

    /// Returns whether the next number is valid in C but not in JSON: a leading plus or zero, hexadecimal, infinity or
    /// NaN.
    fn is_invalid_number(&self) -> bool {
        let sign = usize::from(self.peek(0) == b'-');
        match self.peek(sign) {
            b'+' => true,
            b'0' => matches!(self.peek(sign + 1), b'x' | b'X' | b'0'..=b'9'),
            ..=b'9' => false,
            _ => {
                let word = [self.peek(sign), self.peek(sign + 1), self.peek(sign + 2)];
                word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"nan")
            }
        }
    }

    fn read_number(&mut self) -> Token {
        if !self.settings.decode_invalid && self.is_invalid_number() {
            return Token::Error("invalid number");
        }
        let start = self.text[self.at..].as_ptr().cast();
        let mut end = std::ptr::null_mut();
        // SAFETY: the input is NUL-terminated, so `strtod` stays in bounds.
        let x = unsafe { crate::vm::raw::lua_parsenumber(start, &raw mut end) };
        let length = end as usize - start as usize;
        if length == 0 {
            return Token::Error("invalid number");
        }
        self.at += length;
        Token::Number(x)
    }

    /// Returns an error token at the current offset.
    fn error_token(&mut self, reason: &'static str) -> Token {
        self.index = self.at;
        Token::Error(reason)
    }

    fn read_string(&mut self) -> Token {
        self.string.clear();
        self.at += 1;
        loop {
            let plain = self.text[self.at..].iter();
            let plain = plain
                .take_while(|byte| !matches!(byte, b'"' | b'\\' | 0))
                .count();
            self.string
                .extend_from_slice(&self.text[self.at..self.at + plain]);
            self.at += plain;
            match self.peek(0) {
                b'"' => {
                    self.at += 1;
                    return Token::String;
                }
                0 => return self.error_token("unexpected end of string"),
                _ => {}
            }
            let escaped = match self.peek(1) {
                byte @ (b'"' | b'\\' | b'/') => byte,
                b'b' => 8,
                b'f' => 12,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'u' => match self.read_code_point() {
                    Some((point, length)) => {
                        let mut utf8 = [0; 4];
                        self.string.extend_from_slice(encode_utf8(point, &mut utf8));
                        self.at += length;
                        continue;
                    }
                    None => return self.error_token("invalid unicode escape code"),
                },
                _ => return self.error_token("invalid escape code"),
            };
            self.string.push(escaped);
            self.at += 2;
        }
    }

    /// Decodes a `\uXXXX` escape or surrogate pair. Returns the code point and the number of input bytes.
    fn read_code_point(&self) -> Option<(u32, usize)> {
        let unit = |at: usize| {
            let digits = self.text.get(self.at + at..self.at + at + 4)?;
            let digit = |n: u32, byte: &u8| Some(n * 16 + char::from(*byte).to_digit(16)?);
            digits.iter().try_fold(0, digit)
        };
        let first = unit(2)?;
        match first {
            0xD800..0xDC00 => {
                if (self.peek(6), self.peek(7)) != (b'\\', b'u') {
                    return None;
                }
                let second = unit(8)?;
                let is_low_surrogate = (0xDC00..0xE000).contains(&second);
                is_low_surrogate
                    .then(|| (((first - 0xD800) << 10 | (second - 0xDC00)) + 0x10000, 12))
            }
            0xDC00..0xE000 => None,
            _ => Some((first, 6)),
        }
    }
}

fn encode_utf8(point: u32, utf8: &mut [u8; 4]) -> &[u8] {
    let point = char::from_u32(point).unwrap_or(char::REPLACEMENT_CHARACTER);
    point.encode_utf8(utf8).as_bytes()
}
