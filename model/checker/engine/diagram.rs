//! Stores sets of states as multi-valued decision diagrams.
//!
//! Each node tests one variable, and has an edge to a lower node for each value of the variable. A path from a root to
//! the end represents one state. Equal nodes are stored only once, so two sets are equal exactly if their root nodes
//! have the same number. Decision diagrams come from "Graph-based algorithms for Boolean function manipulation" (Bryant
//! 1986). Srinivasan and others (1990) extended decision diagrams to variables with many values.
//!
//! A variable is either a **core**, which can have any number of values, or an **outbox**. If a path skips an outbox,
//! the outbox has value 0, which means that nothing was sent ("Zero-suppressed BDDs", Minato 1993). An outbox that is
//! never used takes no space in the diagram.
//!
//! The nodes of a diagram never change. The method [`Diagram::collect`] frees unreachable nodes. Existing libraries for
//! decision diagrams, such as OxiDD, are not suitable: they support only two values for each variable, and need to know
//! all variables beforehand.

use std::borrow::Cow;
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Range;

use hashbrown::HashTable;
use num_bigint::BigUint;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHasher};

/// The number of a node. The node represents a set of assignments to its own variable and to all variables below it.
pub type Node = u32;

/// A value of a core or an outbox.
pub type Value = u32;

pub const EMPTY: Node = 0;
/// The terminal node at which every path ends, below the last core and the last nonempty outbox.
pub const END: Node = 1;

pub type Edge = (Value, Node);

/// A variable of the diagram: the core of a block, or one of the outboxes below that core. Variables with smaller
/// numbers are closer to the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Variable(u32);

impl Variable {
    const PLACES: u32 = 1 << 16;
    const LAST: Variable = Variable(u32::MAX);

    pub fn core(block: u8) -> Self {
        Variable(u32::from(block) * Self::PLACES)
    }

    pub fn outbox(block: u8, addressee: usize) -> Self {
        Variable(Self::core(block).0 + addressee as u32 + 1)
    }

    #[inline]
    pub fn block(self) -> u8 {
        (self.0 / Self::PLACES) as u8
    }

    #[inline]
    pub fn addressee(self) -> Option<usize> {
        (self.0 % Self::PLACES).checked_sub(1).map(|addressee| addressee as usize)
    }
}

/// A node, with the place of its edges in the list of all edges. A freed node has no edges.
#[derive(Clone, Copy, Debug)]
struct Entry {
    variable: Variable,
    first: u32,
    len: u32,
}

impl Entry {
    #[inline]
    fn range(self) -> Range<usize> {
        self.first as usize..self.first as usize + self.len as usize
    }
}

/// A node that is being built: the place at which its edges begin on the diagram's stack.
#[derive(Debug)]
#[must_use]
pub struct Begun(usize);

/// The edges of a node that have not been read yet.
#[derive(Debug)]
pub struct Cursor {
    left_out: Option<Node>,
    places: Range<usize>,
}

/// The nodes that are still in use after a garbage collection.
#[derive(Debug)]
pub struct Live(Vec<bool>);

impl Live {
    #[inline]
    pub fn has(&self, node: Node) -> bool {
        self.0[node as usize]
    }
}

#[derive(Debug)]
pub struct Diagram {
    entries: Vec<Entry>,
    /// The edges of all nodes. Those of one node are sorted by value, and none leads to the empty set.
    edges: Vec<Edge>,
    /// The edges of the nodes that are being built.
    stack: Vec<Edge>,
    unique: HashTable<Node>,
    free: Vec<Node>,
    unions: Cache<(Node, Node)>,
    differences: Cache<(Node, Node)>,
    intersections: Cache<(Node, Node)>,
    peak: usize,
    #[cfg(test)]
    pub(super) fault: Option<tests::Fault>,
}

impl Default for Diagram {
    fn default() -> Self {
        Diagram {
            entries: vec![Entry { variable: Variable::LAST, first: 0, len: 0 }; 2],
            edges: Vec::new(),
            stack: Vec::new(),
            unique: HashTable::new(),
            free: Vec::new(),
            unions: Cache::default(),
            differences: Cache::default(),
            intersections: Cache::default(),
            peak: 0,
            #[cfg(test)]
            fault: None,
        }
    }
}

impl Diagram {
    /// Returns the node with these edges, which must be sorted by value, with one edge for each value.
    pub fn node(&mut self, variable: Variable, edges: impl IntoIterator<Item = Edge>) -> Node {
        let begun = self.begin();
        edges.into_iter().for_each(|(value, child)| self.push(value, child));
        self.finish(begun, variable)
    }

    /// Begins a node, without an allocation. Other nodes may be begun and finished before this one is finished.
    #[inline]
    pub fn begin(&self) -> Begun {
        Begun(self.stack.len())
    }

    /// Adds an edge to the node that was begun last, unless the edge leads to the empty set.
    #[inline]
    pub fn push(&mut self, value: Value, child: Node) {
        if child != EMPTY {
            self.stack.push((value, child));
        }
    }

    /// Finishes a node whose edges were added in the order of their values, one for each value.
    pub fn finish(&mut self, Begun(first): Begun, variable: Variable) -> Node {
        let node = match self.stack[first..] {
            [] => EMPTY,
            [(0, left_out)] if variable.addressee().is_some() => left_out,
            _ => self.find_or_make(variable, first),
        };
        self.stack.truncate(first);
        node
    }

    /// Finishes a node whose edges were added in any order. The sets of all edges with the same value are united.
    pub fn finish_united(&mut self, begun: Begun, variable: Variable) -> Node {
        self.sort(begun.0);
        let (mut from, mut to) = (begun.0, begun.0);
        while let Some((value, _)) = self.stack.get(from).copied() {
            let same = self.stack[from..].iter().take_while(|edge| edge.0 == value).count();
            self.stack[to] = (value, self.unite(from..from + same));
            (from, to) = (from + same, to + 1);
        }
        self.stack.truncate(to);
        self.finish(begun, variable)
    }

    /// Sorts the edges on the stack from this place on, and removes repeated edges.
    fn sort(&mut self, first: usize) {
        let edges = &mut self.stack[first..];
        edges.sort_unstable_by_key(|(value, child)| u64::from(*value) << 32 | u64::from(*child));
        let mut kept = edges.len().min(1);
        for place in 1..edges.len() {
            edges[kept] = edges[place];
            kept += usize::from(edges[kept] != edges[kept - 1]);
        }
        self.stack.truncate(first + kept);
    }

    /// Unites the children of these edges on the stack, in halves, so that large sets take part in few unions.
    fn unite(&mut self, edges: Range<usize>) -> Node {
        let first = self.stack[edges.start].1;
        if edges.len() == 1 {
            return first;
        }
        let middle = edges.start.midpoint(edges.end);
        let (one, two) = (self.unite(edges.start..middle), self.unite(middle..edges.end));
        self.union(one, two)
    }

    fn find_or_make(&mut self, variable: Variable, first: usize) -> Node {
        let Diagram { entries, edges, stack, unique, free, .. } = self;
        let own = &stack[first..];
        debug_assert!(own.is_sorted_by(|one, two| one.0 < two.0));
        let key = hash(variable, own);
        let same = |node: &Node| {
            let entry = entries[*node as usize];
            entry.variable == variable && edges[entry.range()] == *own
        };
        let known = unique.find(key, same).copied();
        #[cfg(test)]
        let known = known.filter(|_| self.fault != Some(tests::Fault::MadeTwice));
        if let Some(known) = known {
            return known;
        }
        debug_assert!(own.iter().all(|edge| entries[edge.1 as usize].variable > variable));
        // 2^32 edges take 34 GB. A wrong place would be a wrong verdict.
        assert!(edges.len() + own.len() <= u32::MAX as usize, "the diagram has too many edges");
        let entry = Entry { variable, first: edges.len() as u32, len: own.len() as u32 };
        edges.extend_from_slice(own);
        let node = free.pop().unwrap_or(entries.len() as Node);
        match entries.get_mut(node as usize) {
            Some(freed) => *freed = entry,
            None => entries.push(entry),
        }
        unique.insert_unique(key, node, |node| {
            let entry = entries[*node as usize];
            hash(entry.variable, &edges[entry.range()])
        });
        self.peak = self.peak.max(self.unique.len());
        node
    }

    #[inline]
    pub fn variable(&self, node: Node) -> Variable {
        self.entries[node as usize].variable
    }

    #[inline]
    pub fn edges(&self, node: Node) -> &[Edge] {
        &self.edges[self.entries[node as usize].range()]
    }

    /// The edges of a node, for a caller that makes nodes while it reads them. A garbage collection moves the edges.
    #[inline]
    pub fn cursor(&self, node: Node) -> Cursor {
        Cursor { left_out: None, places: self.entries[node as usize].range() }
    }

    /// Like [`Diagram::edges_at`], as a cursor.
    #[inline]
    pub fn cursor_at(&self, node: Node, variable: Variable) -> Cursor {
        if node == EMPTY || self.variable(node) == variable {
            self.cursor(node)
        } else {
            Cursor { left_out: Some(node), places: 0..0 }
        }
    }

    #[inline]
    pub fn next(&self, cursor: &mut Cursor) -> Option<Edge> {
        match cursor.places.next() {
            Some(place) => Some(self.edges[place]),
            None => cursor.left_out.take().map(|node| (0, node)),
        }
    }

    /// Returns the edges of a node for `variable`, which must be the node's own variable or a variable above it. If the
    /// node's own variable lies below `variable`, the result is a single edge with value 0 that leads to the node
    /// itself.
    pub fn edges_at(&self, node: Node, variable: Variable) -> Cow<'_, [Edge]> {
        if node == EMPTY || self.variable(node) == variable {
            Cow::Borrowed(self.edges(node))
        } else {
            Cow::Owned(vec![(0, node)])
        }
    }

    /// Returns the node to which the edge with this value leads, or [`EMPTY`] if there is no such edge.
    #[inline]
    pub fn child(&self, node: Node, variable: Variable, value: Value) -> Node {
        if self.variable(node) != variable {
            return if value == 0 && variable.addressee().is_some() { node } else { EMPTY };
        }
        let edges = self.edges(node);
        edges.binary_search_by_key(&value, |edge| edge.0).map_or(EMPTY, |place| edges[place].1)
    }

    /// Returns the variable of whichever of the two nodes is higher in the diagram.
    #[inline]
    pub fn top(&self, one: Node, two: Node) -> Variable {
        self.variable(one).min(self.variable(two))
    }

    /// Merges the edges of two nodes. Calls `each` for each value of the variable, with the children of both nodes.
    #[inline]
    fn merge(
        &mut self,
        (one, two): (Node, Node),
        variable: Variable,
        mut each: impl FnMut(&mut Self, Value, Node, Node),
    ) {
        const NONE: Edge = (Value::MAX, EMPTY);
        let (mut ones, mut twos) = (self.cursor_at(one, variable), self.cursor_at(two, variable));
        let mut left = self.next(&mut ones).unwrap_or(NONE);
        let mut right = self.next(&mut twos).unwrap_or(NONE);
        while left != NONE || right != NONE {
            let value = left.0.min(right.0);
            let (mut one, mut two) = (EMPTY, EMPTY);
            if left.0 == value {
                (one, left) = (left.1, self.next(&mut ones).unwrap_or(NONE));
            }
            if right.0 == value {
                (two, right) = (right.1, self.next(&mut twos).unwrap_or(NONE));
            }
            each(self, value, one, two);
        }
    }

    /// Returns each value of the variable with the children of both nodes.
    pub fn overlay(
        &mut self,
        one: Node,
        two: Node,
        variable: Variable,
    ) -> Vec<(Value, Node, Node)> {
        let mut both = Vec::new();
        self.merge((one, two), variable, |_, value, one, two| both.push((value, one, two)));
        both
    }

    pub fn union(&mut self, one: Node, two: Node) -> Node {
        if one == two || two == EMPTY {
            return one;
        }
        if one == EMPTY {
            return two;
        }
        let key = (one.min(two), one.max(two));
        if let Some(known) = self.unions.get(key) {
            return known;
        }
        let union = self.combine(one, two, Diagram::union);
        self.unions.put(key, union);
        union
    }

    pub fn union_all(&mut self, sets: impl IntoIterator<Item = Node>) -> Node {
        let Begun(first) = self.begin();
        sets.into_iter().for_each(|set| self.push(0, set));
        self.sort(first);
        let all = first..self.stack.len();
        let union = if all.is_empty() { EMPTY } else { self.unite(all) };
        self.stack.truncate(first);
        union
    }

    pub fn minus(&mut self, one: Node, two: Node) -> Node {
        if one == two || one == EMPTY {
            return EMPTY;
        }
        if two == EMPTY {
            return one;
        }
        if let Some(known) = self.differences.get((one, two)) {
            return known;
        }
        let rest = self.combine(one, two, Diagram::minus);
        self.differences.put((one, two), rest);
        rest
    }

    pub fn intersection(&mut self, one: Node, two: Node) -> Node {
        if one == two {
            return one;
        }
        if one == EMPTY || two == EMPTY {
            return EMPTY;
        }
        let key = (one.min(two), one.max(two));
        if let Some(known) = self.intersections.get(key) {
            return known;
        }
        let common = self.combine(one, two, Diagram::intersection);
        self.intersections.put(key, common);
        common
    }

    /// Applies a set operation to the children of two nodes, for each value of the topmost variable.
    fn combine(
        &mut self,
        one: Node,
        two: Node,
        how: impl Fn(&mut Self, Node, Node) -> Node,
    ) -> Node {
        let top = self.top(one, two);
        #[cfg(test)]
        let top = self.faulty_top(top, one);
        let begun = self.begin();
        let (mut is_one, mut is_two) = (true, true);
        self.merge((one, two), top, |diagram, value, left, right| {
            let child = how(diagram, left, right);
            (is_one, is_two) = (is_one && child == left, is_two && child == right);
            diagram.push(value, child);
        });
        // The result is often one of the two sets, which saves a look into the table of all nodes.
        if is_one || is_two {
            self.stack.truncate(begun.0);
            return if is_one { one } else { two };
        }
        self.finish(begun, top)
    }

    /// The sum of the numbers of states in these sets.
    pub fn count(&self, sets: impl IntoIterator<Item = Node>) -> BigUint {
        let mut counts = FxHashMap::from_iter([(EMPTY, BigUint::ZERO), (END, BigUint::from(1u8))]);
        let mut sum = BigUint::ZERO;
        sets.into_iter().for_each(|set| self.add_count(set, &mut sum, &mut counts));
        sum
    }

    fn add_count(&self, node: Node, sum: &mut BigUint, counts: &mut FxHashMap<Node, BigUint>) {
        if let Some(known) = counts.get(&node) {
            *sum += known;
            return;
        }
        let mut own = BigUint::ZERO;
        self.edges(node).iter().for_each(|(_, child)| self.add_count(*child, &mut own, counts));
        *sum += &own;
        counts.insert(node, own);
    }

    /// One more than the highest number of a node.
    pub fn numbers(&self) -> usize {
        self.entries.len()
    }

    /// The memory that the nodes and the cached results take.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.entries)
            + size_of_val(&*self.edges)
            + self.unique.allocation_size()
            + self.unions.bytes()
            + self.differences.bytes()
            + self.intersections.bytes()
    }

    /// The number of stored edges, including those of nodes that are no longer in use.
    pub fn stored_edges(&self) -> usize {
        self.edges.len()
    }

    /// Frees the cached results, and the room for new edges.
    pub fn shrink(&mut self) {
        (self.unions, self.differences, self.intersections) = Default::default();
        self.edges.shrink_to_fit();
    }

    pub fn peak(&self) -> usize {
        self.peak
    }

    /// The number of nodes reachable from this node, not counting the terminal nodes.
    pub fn size(&self, node: Node) -> usize {
        self.mark([node]).0.iter().filter(|live| **live).count().saturating_sub(2)
    }

    fn mark(&self, roots: impl IntoIterator<Item = Node>) -> Live {
        let mut live = vec![false; self.entries.len()];
        (live[EMPTY as usize], live[END as usize]) = (true, true);
        let mut is_new = |node: &Node| !std::mem::replace(&mut live[*node as usize], true);
        let mut found: Vec<Node> = roots.into_iter().filter(&mut is_new).collect();
        while let Some(node) = found.pop() {
            found.extend(self.edges(node).iter().map(|(_, child)| *child).filter(&mut is_new));
        }
        Live(live)
    }

    /// Frees all nodes that are unreachable from these roots. Returns the nodes that are still in use, so that callers
    /// can remove all other nodes from their own caches.
    pub fn collect(&mut self, roots: impl IntoIterator<Item = Node>) -> Live {
        let live = self.mark(roots);
        self.unique.retain(|node| live.has(*node));
        self.compact(&live);
        #[cfg(test)]
        if self.fault == Some(tests::Fault::StaleCache) {
            return live;
        }
        let pair = |(one, two), result| live.has(one) && live.has(two) && live.has(result);
        self.unions.retain(pair);
        self.differences.retain(pair);
        self.intersections.retain(pair);
        live
    }

    /// Frees the edges of dead nodes, and moves all other edges to the front of their list.
    fn compact(&mut self, live: &Live) {
        self.free.clear();
        let mut kept = Vec::new();
        for node in (END + 1..self.entries.len() as Node).rev() {
            let entry = &mut self.entries[node as usize];
            if live.has(node) {
                kept.push((entry.first, node));
            } else {
                (entry.first, entry.len) = (0, 0);
                self.free.push(node);
            }
        }
        kept.sort_unstable();
        let mut end = 0;
        for (_, node) in kept {
            let entry = &mut self.entries[node as usize];
            self.edges.copy_within(entry.range(), end as usize);
            entry.first = end;
            end += entry.len;
        }
        self.edges.truncate(end as usize);
    }

    #[cfg(test)]
    fn faulty_top(&self, top: Variable, one: Node) -> Variable {
        let fault = self.fault == Some(tests::Fault::TopOfTheFirst);
        if fault && self.variable(one) != Variable::LAST { self.variable(one) } else { top }
    }
}

#[inline]
fn hash(variable: Variable, edges: &[Edge]) -> u64 {
    let mut hasher = FxHasher::with_seed(variable.0 as usize);
    for (value, child) in edges {
        hasher.write_u64(u64::from(*value) << 32 | u64::from(*child));
    }
    hasher.finish()
}

/// A hash table that caches the results of set operations. A new entry replaces the old entry in the same slot of the
/// table. The table grows with use, up to a maximum size.
#[derive(Debug)]
pub struct Cache<K> {
    slots: Vec<Option<(K, Node)>>,
    /// The number of results added since the hash table last grew.
    news: usize,
}

/// The number of slots at first, and the most bytes that a cache grows to.
const FIRST: usize = 1 << 12;
const MOST_BYTES: usize = 64 << 20;

impl<K> Default for Cache<K> {
    fn default() -> Self {
        Cache { slots: Vec::new(), news: 0 }
    }
}

impl<K: Copy + Eq + Hash> Cache<K> {
    #[inline]
    fn slot(&self, key: K) -> usize {
        FxBuildHasher.hash_one(key) as usize & (self.slots.len() - 1)
    }

    #[inline]
    pub fn get(&self, key: K) -> Option<Node> {
        if self.slots.is_empty() {
            return None;
        }
        let (known, result) = self.slots[self.slot(key)]?;
        (known == key).then_some(result)
    }

    #[inline]
    pub fn put(&mut self, key: K, result: Node) {
        if self.news >= self.slots.len() && self.bytes() * 4 <= MOST_BYTES {
            self.grow();
        }
        self.news += 1;
        let slot = self.slot(key);
        self.slots[slot] = Some((key, result));
    }

    fn grow(&mut self) {
        let size = (self.slots.len() * 4).max(FIRST);
        let old = std::mem::replace(&mut self.slots, vec![None; size]);
        self.news = 0;
        for (key, result) in old.into_iter().flatten() {
            let slot = self.slot(key);
            self.slots[slot] = Some((key, result));
        }
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&*self.slots)
    }

    pub fn retain(&mut self, keep: impl Fn(K, Node) -> bool) {
        for slot in &mut self.slots {
            if slot.is_some_and(|(key, result)| !keep(key, result)) {
                *slot = None;
            }
        }
    }
}

/// Compares the diagram's operations with brute force, and checks that this comparison detects seeded faults.
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::panic::catch_unwind;

    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(in crate::engine) enum Fault {
        /// The fault: a set operation starts at the topmost variable of the first set, even if the topmost variable of
        /// the second set lies further up.
        TopOfTheFirst,
        /// The fault: the cache keeps the results of set operations after their nodes were freed.
        StaleCache,
        /// The fault: the diagram creates a second copy of an existing node.
        MadeTwice,
    }

    /// A state of two blocks, each with a core and two outboxes.
    type State = [Value; 6];
    type States = BTreeSet<State>;

    fn variables() -> Vec<Variable> {
        let block =
            |block| [Variable::core(block), Variable::outbox(block, 0), Variable::outbox(block, 1)];
        (0..2).flat_map(block).collect()
    }

    fn write(diagram: &mut Diagram, states: &States) -> Node {
        let mut all = EMPTY;
        for state in states {
            let levels = variables().into_iter().zip(state).rev();
            let path = levels.fold(END, |below, (v, value)| diagram.node(v, vec![(*value, below)]));
            all = diagram.union(all, path);
        }
        all
    }

    fn read(diagram: &Diagram, node: Node) -> States {
        let mut paths = vec![(node, Vec::new())];
        for variable in variables() {
            let step = |(node, path): (Node, Vec<Value>)| {
                let edges = diagram.edges_at(node, variable).into_owned().into_iter();
                edges.map(move |(value, child)| (child, [path.clone(), vec![value]].concat()))
            };
            paths = paths.into_iter().flat_map(step).collect();
        }
        assert!(paths.iter().all(|(end, _)| *end == END));
        paths.into_iter().map(|(_, path)| path.try_into().unwrap()).collect()
    }

    fn some_states() -> impl Strategy<Value = States> {
        proptest::collection::btree_set(proptest::array::uniform6(0u32..3), 0..40)
    }

    /// Checks the algebraic laws of set operations on random sets. Operations on a faulty diagram may never end for
    /// some random sets, so the random sets are always the same if a fault is seeded.
    fn laws(fault: Option<Fault>) -> Result<(), String> {
        let config = Config::with_cases(300);
        let mut runner = match fault {
            None => TestRunner::new(config),
            Some(_) => {
                TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
            }
        };
        let sets = proptest::collection::vec(some_states(), 3);
        let outcome = runner.run(&sets, |sets| {
            let mut diagram = Diagram { fault, ..Diagram::default() };
            for pair in sets.windows(2).chain(sets.chunks(1)) {
                let (one, two) = (&pair[0], pair.last().unwrap());
                let (a, b) = (write(&mut diagram, one), write(&mut diagram, two));
                let results = [
                    (diagram.union(a, b), one | two),
                    (diagram.minus(a, b), one - two),
                    (diagram.intersection(a, b), one & two),
                    (diagram.union_all(vec![a, b, a]), one | two),
                ];
                for (node, expected) in &results {
                    prop_assert_eq!(&read(&diagram, *node), expected);
                    prop_assert_eq!(diagram.count([*node]), BigUint::from(expected.len()));
                    prop_assert_eq!(
                        write(&mut diagram, expected),
                        *node,
                        "equal sets are one node"
                    );
                }
                // After a garbage collection, unused nodes are gone, kept nodes are intact, and later results are still
                // correct.
                let kept = results[0].0;
                diagram.collect([kept]);
                prop_assert_eq!(read(&diagram, kept), one | two);
                prop_assert_eq!(diagram.unique.len(), diagram.size(kept));
            }
            Ok(())
        });
        outcome.map_err(|error| error.to_string())
    }

    #[test]
    fn operations_agree_with_brute_force() {
        laws(None).unwrap();
    }

    #[test]
    fn seeded_faults_are_noticed() {
        for fault in [Fault::TopOfTheFirst, Fault::StaleCache, Fault::MadeTwice] {
            let noticed = catch_unwind(|| laws(Some(fault))).map_or(true, |laws| laws.is_err());
            assert!(noticed, "{fault:?} went unnoticed");
        }
    }

    #[test]
    fn a_full_product_is_as_small_as_its_variables() {
        let mut diagram = Diagram::default();
        let full = variables().into_iter().rev().fold(END, |below, variable| {
            diagram.node(variable, (0..100).map(|value| (value, below)))
        });
        assert_eq!(diagram.size(full), 6);
        assert_eq!(diagram.count([full]), BigUint::from(100u64).pow(6));
    }
}
