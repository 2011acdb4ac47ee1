//! The names of a directory in one buffer. An allocation for each would double the memory, and
//! the allocator would keep it for every thread that has made a walk.

#[derive(Default)]
pub(crate) struct Names {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

#[derive(Clone, Copy)]
struct Span(u32, u32);

impl Span {
    fn of(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.0 as usize..self.1 as usize]
    }
}

impl Names {
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub(crate) fn memory(&self) -> usize {
        self.bytes.len() + size_of_val(&self.spans[..])
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
    }

    pub(crate) fn push(&mut self, name: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(name);
        self.spans.push(Span(start, self.bytes.len() as u32));
    }

    /// Makes room before the names are sorted, and returns the smallest one that it has dropped.
    pub(crate) fn drop_last_quarter(&mut self) -> Box<[u8]> {
        let Self { bytes, spans } = self;
        let mut order = spans.clone();
        let kept = order.len() / 4 * 3;
        order.select_nth_unstable_by(kept, |a, b| a.of(bytes).cmp(b.of(bytes)));
        let dropped: Box<[u8]> = order[kept].of(bytes).into();
        spans.retain(|span| span.of(bytes) < &dropped[..]);
        let mut end = 0u32;
        for span in spans.iter_mut() {
            bytes.copy_within(span.0 as usize..span.1 as usize, end as usize);
            *span = Span(end, end + (span.1 - span.0));
            end = span.1;
        }
        bytes.truncate(end as usize);
        dropped
    }

    /// Makes [`Self::pop`] return the names in order.
    pub(crate) fn sort(&mut self) {
        let bytes = &self.bytes[..];
        self.spans.sort_unstable_by(|a, b| b.of(bytes).cmp(a.of(bytes)));
        // A name that is removed and created again may be listed twice.
        self.spans.dedup_by(|a, b| a.of(bytes) == b.of(bytes));
    }

    pub(crate) fn pop(&mut self) -> Option<Box<[u8]>> {
        Some(self.spans.pop()?.of(&self.bytes).into())
    }
}
