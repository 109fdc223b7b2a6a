//! Interruptible versions of the slow `string` functions: `find`, `match`, `gmatch`, `gsub` and `rep`. They behave as
//! in Lua 5.1 but periodically yield to the server.

use std::ffi::c_int;
use std::mem::MaybeUninit;

use memchr::memmem;
use mlua_sys as ffi;

use super::patterns::{Length, MatchError, Matcher};
use crate::vm::exchange::{Exchange, set_function};
use crate::vm::raw::{Function, State};
use crate::vm::{interrupt, raw};

/// Maximum pattern length in bytes, which bounds the backtracking stack.
const PATTERN_MAX: usize = 32 << 10;
/// Patterns without these characters use plain substring search.
const SPECIAL: &[u8] = b"^$*+?.([%-";
/// `rep` builds results of up to this many bytes on the stack.
const SHORT_LEN: usize = 1024;
/// Allocations above this many bytes trigger a GC step first.
const GC_THRESHOLD: usize = 64 << 10;
/// Bytes that `rep` copies between interrupt checks.
const COPY_CHUNK: usize = 1 << 20;

const FUNCTIONS: [(&[u8], Function); 6] = [
    (b"find", find),
    (b"match", match_),
    (b"gmatch", gmatch),
    (b"gfind", gmatch),
    (b"gsub", gsub),
    (b"rep", rep),
];

pub(super) unsafe fn install(state: State, globals: c_int, exchange: *mut Exchange) {
    // SAFETY: `string` is loaded, and the exchange outlives the VM.
    unsafe {
        raw::get(state, globals, b"string");
        for (name, function) in FUNCTIONS {
            set_function(state, exchange, name, function);
        }
        ffi::lua_pop(state, 1);
    }
}

unsafe extern "C-unwind" fn find(state: State) -> c_int {
    // SAFETY: text and pattern stay on the stack.
    unsafe {
        let (text, pattern, from) = text_and_pattern(state);
        let before_nul = pattern.split(|byte| *byte == 0).next().unwrap_or_default();
        let is_plain = !before_nul.iter().any(|byte| SPECIAL.contains(byte));
        if is_plain || ffi::lua_toboolean(state, 4) != 0 {
            let Some(at) = memmem::find(&text[from..], pattern) else {
                ffi::lua_pushnil(state);
                return 1;
            };
            push_range(state, from + at, from + at + pattern.len());
            return 2;
        }
        let mut matcher = matcher(state, text, pattern);
        matcher.take_anchor();
        let Some((at, end)) = first_match(state, &mut matcher, from) else {
            ffi::lua_pushnil(state);
            return 1;
        };
        push_range(state, at, end);
        2 + push_captures(state, &matcher, text, None)
    }
}

unsafe extern "C-unwind" fn match_(state: State) -> c_int {
    // SAFETY: text and pattern stay on the stack.
    unsafe {
        let (text, pattern, from) = text_and_pattern(state);
        let mut matcher = matcher(state, text, pattern);
        matcher.take_anchor();
        match first_match(state, &mut matcher, from) {
            Some(full_match) => push_captures(state, &matcher, text, Some(full_match)),
            None => {
                ffi::lua_pushnil(state);
                1
            }
        }
    }
}

/// Returns the text, the pattern and the zero-based start offset from the first three arguments.
unsafe fn text_and_pattern<'a>(state: State) -> (&'a [u8], &'a [u8], usize) {
    // SAFETY: the caller keeps both on the stack.
    unsafe {
        let (text, pattern) = (raw::check_string(state, 1), raw::check_string(state, 2));
        let from = ffi::luaL_optinteger(state, 3, 1);
        let from = match usize::try_from(from) {
            Ok(from) => from.saturating_sub(1).min(text.len()),
            // A negative index counts from the end.
            Err(_) => text.len().saturating_sub(from.unsigned_abs() as usize),
        };
        (text, pattern, from)
    }
}

unsafe fn push_range(state: State, at: usize, end: usize) {
    // SAFETY: only pushes two numbers.
    unsafe {
        ffi::lua_pushinteger(state, at as i64 + 1);
        ffi::lua_pushinteger(state, end as i64);
    }
}

#[inline]
unsafe fn matcher<'a>(state: State, text: &'a [u8], pattern: &'a [u8]) -> Matcher<'a> {
    if pattern.len() > PATTERN_MAX {
        // SAFETY: the message is a static C string.
        unsafe { ffi::luaL_error(state, c"pattern too complex".as_ptr()) };
    }
    Matcher::new(text, pattern)
}

/// Returns the start and end of the first match at or after `from`. Raises an error for a malformed pattern.
#[inline]
unsafe fn first_match(
    state: State,
    matcher: &mut Matcher<'_>,
    from: usize,
) -> Option<(usize, usize)> {
    if let Some(range) = matcher.find_byte(from) {
        return Some(range);
    }
    // SAFETY: the buffer is restored before any error is raised, and no reference to the exchange is held across a
    // yield.
    unsafe {
        let exchange: *mut Exchange = Exchange::of(state);
        let mut choices = std::mem::take(&mut (*exchange).choices);
        let found = matcher.find(from, &mut choices, || interrupt::should_abort(exchange));
        (*exchange).choices = choices;
        match found {
            Ok(range) => range,
            Err(MatchError::Malformed(reason)) => raw::fail(state, reason.to_owned()),
            Err(MatchError::Aborted) => interrupt::abort(state, exchange),
        }
    }
}

/// Pushes all captures, or `full_match` if there are none. Returns the number of values pushed.
unsafe fn push_captures(
    state: State,
    matcher: &Matcher<'_>,
    text: &[u8],
    full_match: Option<(usize, usize)>,
) -> c_int {
    // SAFETY: stack space is reserved first.
    unsafe {
        let count = matcher.captures().len() as c_int;
        ffi::luaL_checkstack_(state, count + 1, c"too many captures".as_ptr());
        if let (0, Some((at, end))) = (count, full_match) {
            raw::push(state, &text[at..end]);
            return 1;
        }
        for number in 0..matcher.captures().len() {
            push_capture(state, matcher, text, number);
        }
        count
    }
}

unsafe fn push_capture(state: State, matcher: &Matcher<'_>, text: &[u8], number: usize) {
    // SAFETY: one value is pushed, or an error raised.
    unsafe {
        match matcher.captures().get(number) {
            None => raw::fail(state, "invalid capture index".to_owned()),
            Some(capture) => match capture.length {
                Length::Open => raw::fail(state, "unfinished capture".to_owned()),
                Length::Position => ffi::lua_pushinteger(state, capture.start as i64 + 1),
                Length::Bytes(length) => raw::push(state, &text[capture.start..][..length]),
            },
        }
    }
}

/// Upvalue indexes of a `gmatch` iterator: text, pattern and next offset.
const TEXT: c_int = ffi::lua_upvalueindex(2);
const PATTERN: c_int = ffi::lua_upvalueindex(3);
const NEXT: c_int = ffi::lua_upvalueindex(4);

unsafe extern "C-unwind" fn gmatch(state: State) -> c_int {
    // SAFETY: the new function has the exchange as its first upvalue too.
    unsafe {
        raw::check_string(state, 1);
        raw::check_string(state, 2);
        ffi::lua_settop(state, 2);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_insert(state, 1);
        ffi::lua_pushinteger(state, 0);
        ffi::lua_pushcclosure(state, next_match, 4);
    }
    1
}

unsafe extern "C-unwind" fn next_match(state: State) -> c_int {
    // SAFETY: the closure's upvalues keep the text and pattern alive.
    unsafe {
        let text = raw::string(state, TEXT).unwrap_or_default();
        let pattern = raw::string(state, PATTERN).unwrap_or_default();
        let mut matcher = matcher(state, text, pattern);
        let from = ffi::lua_tointeger(state, NEXT) as usize;
        if let Some((at, end)) = first_match(state, &mut matcher, from) {
            // Advance by one byte after an empty match.
            let next = end.max(at + 1);
            ffi::lua_pushinteger(state, next as i64);
            ffi::lua_replace(state, NEXT);
            return push_captures(state, &matcher, text, Some((at, end)));
        }
    }
    0
}

unsafe extern "C-unwind" fn gsub(state: State) -> c_int {
    // SAFETY: the `luaL_Buffer` uses only stack slots above the arguments, and nothing needs dropping.
    unsafe {
        let (text, pattern) = (raw::check_string(state, 1), raw::check_string(state, 2));
        let replacement_type = ffi::lua_type(state, 3);
        // Lua truncates the count to 32 bits.
        let max_count = ffi::luaL_optinteger(state, 4, text.len() as i64 + 1) as i32;
        if ![
            ffi::LUA_TNUMBER,
            ffi::LUA_TSTRING,
            ffi::LUA_TFUNCTION,
            ffi::LUA_TTABLE,
        ]
        .contains(&replacement_type)
        {
            raw::bad_argument(state, 3, c"string/function/table expected");
        }
        collect_before_alloc(state, text.len());
        let mut matcher = matcher(state, text, pattern);
        let is_anchored = matcher.take_anchor();
        let template = (replacement_type == ffi::LUA_TSTRING).then(|| raw::check_string(state, 3));
        let literal = template.filter(|template| !template.contains(&b'%'));
        let mut out = MaybeUninit::<ffi::luaL_Buffer>::uninit();
        let out = out.as_mut_ptr();
        ffi::luaL_buffinit(state, out);
        // `copied..at` is unmatched text that has not been copied yet.
        let (mut at, mut copied, mut count) = (0, 0, 0);
        while count < max_count
            && let Some((start, end)) = first_match(state, &mut matcher, at)
        {
            count += 1;
            add(state, out, &text[copied..start]);
            match literal {
                Some(literal) => add(state, out, literal),
                None => add_replacement(state, out, &matcher, text, (start, end)),
            }
            // Advance by one byte after an empty match.
            (copied, at) = (end, end.max(start + 1));
            if is_anchored {
                break;
            }
        }
        add(state, out, &text[copied..]);
        ffi::luaL_pushresult(out);
        ffi::lua_pushinteger(state, i64::from(count));
    }
    2
}

/// Appends to the buffer, avoiding `luaL_addlstring` for long strings because it is slow.
unsafe fn add(state: State, out: *mut ffi::luaL_Buffer, text: &[u8]) {
    // SAFETY: `luaL_addvalue` pops the pushed string.
    unsafe {
        if text.len() < SHORT_LEN {
            ffi::luaL_addlstring(out, text.as_ptr().cast(), text.len());
        } else {
            raw::push(state, text);
            ffi::luaL_addvalue(out);
        }
    }
}

/// Appends the replacement that argument 3 (a string, table or function) yields for a match.
unsafe fn add_replacement(
    state: State,
    out: *mut ffi::luaL_Buffer,
    matcher: &Matcher<'_>,
    text: &[u8],
    (at, end): (usize, usize),
) {
    // SAFETY: one value is pushed, and taken by the buffer.
    unsafe {
        match ffi::lua_type(state, 3) {
            ffi::LUA_TFUNCTION => {
                ffi::lua_pushvalue(state, 3);
                let count = push_captures(state, matcher, text, Some((at, end)));
                ffi::lua_call(state, count, 1);
            }
            ffi::LUA_TTABLE => {
                match matcher.captures().is_empty() {
                    true => raw::push(state, &text[at..end]),
                    false => push_capture(state, matcher, text, 0),
                }
                ffi::lua_gettable_(state, 3);
            }
            _ => return add_template(state, out, matcher, text, (at, end)),
        }
        if ffi::lua_toboolean(state, -1) == 0 {
            ffi::lua_pop(state, 1);
            return add(state, out, &text[at..end]);
        }
        if ffi::lua_isstring(state, -1) == 0 {
            let kind = raw::type_name(state, -1);
            raw::fail(state, format!("invalid replacement value (a {kind})"));
        }
        ffi::luaL_addvalue(out);
    }
}

/// Appends argument 3, in which `%0` is the match and `%1` ... `%9` its captures.
unsafe fn add_template(
    state: State,
    out: *mut ffi::luaL_Buffer,
    matcher: &Matcher<'_>,
    text: &[u8],
    (at, end): (usize, usize),
) {
    // SAFETY: the template stays at stack index 3.
    unsafe {
        let mut rest = raw::check_string(state, 3);
        while let Some(escape) = memchr::memchr(b'%', rest) {
            add(state, out, &rest[..escape]);
            // After a trailing `%`, Lua reads the string's terminating NUL.
            let escaped = rest.get(escape + 1).copied().unwrap_or(0);
            rest = rest.get(escape + 2..).unwrap_or_default();
            match escaped {
                b'0' => add(state, out, &text[at..end]),
                b'1' if matcher.captures().is_empty() => add(state, out, &text[at..end]),
                b'1'..=b'9' => {
                    push_capture(state, matcher, text, usize::from(escaped - b'1'));
                    ffi::luaL_addvalue(out);
                }
                other => add(state, out, &[other]),
            }
        }
        add(state, out, rest);
    }
}

/// Runs a proportional GC step before a large allocation, because Lua's per-allocation step is too small to keep up.
unsafe fn collect_before_alloc(state: State, bytes: usize) {
    if bytes > GC_THRESHOLD {
        // SAFETY: values on the stack are not collected.
        unsafe { ffi::lua_gc(state, ffi::LUA_GCSTEP, (bytes >> 10) as c_int) };
    }
}

unsafe extern "C-unwind" fn rep(state: State) -> c_int {
    // SAFETY: all writes stay within the userdata or the local array.
    unsafe {
        let text = raw::check_string(state, 1);
        // Lua truncates the count to 32 bits.
        let times = ffi::luaL_checkinteger(state, 2) as i32;
        let length = text
            .len()
            .saturating_mul(usize::try_from(times).unwrap_or(0));
        if length == 0 {
            raw::push(state, b"");
            return 1;
        }
        if length <= SHORT_LEN {
            let mut out = [0; SHORT_LEN];
            for part in out[..length].chunks_exact_mut(text.len()) {
                part.copy_from_slice(text);
            }
            raw::push(state, &out[..length]);
            return 1;
        }
        collect_before_alloc(state, length);
        let exchange: *mut Exchange = Exchange::of(state);
        let out = ffi::lua_newuserdata(state, length).cast::<u8>();
        out.copy_from_nonoverlapping(text.as_ptr(), text.len());
        let (mut written, mut since_check) = (text.len(), 0);
        while written < length {
            // The output so far consists of complete repetitions, so it can be copied.
            let part = written
                .min(length - written)
                .min(COPY_CHUNK.max(text.len()));
            let part = part - part % text.len();
            out.add(written).copy_from_nonoverlapping(out, part);
            written += part;
            since_check += part;
            if since_check >= COPY_CHUNK {
                since_check = 0;
                if interrupt::should_abort(exchange) {
                    interrupt::abort(state, exchange);
                }
            }
        }
        ffi::lua_pushlstring_(state, out.cast(), length);
    }
    1
}
