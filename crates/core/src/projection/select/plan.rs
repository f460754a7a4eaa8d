//! Chooses how the states of a select are found: through one index, or in the order of partitions.
//!
//! There are no statistics. The best [`Path`] is the one that looks up partitions by name, or else
//! has the longest run of equalities, or else has the requested order, or else has a range.

use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::filter::{Field, Filter};
use super::token::{self, Origin, Place};
use super::{
    Columns, KeyRanges, ORDER_COLUMNS_MAX, Rejection, Request, SORT_KEY_BYTES_MAX, SORTED_ROWS_MAX,
    VALUES_MAX,
};
use crate::projection::schema::index_key::{self, AFTER_ALL};
use crate::projection::schema::{COLUMNS_MAX, ColumnReader, StateValues, Value};
use crate::projection::{Id, Partition, Schema};

/// A validated select, and the way in which it is executed.
#[derive(Debug)]
pub struct Plan {
    filters: Vec<Filter>,
    /// The columns of the order that can tell matching states apart.
    order: Vec<SortField>,
    /// The numbers of the columns to return.
    output: Vec<usize>,
    reader: ColumnReader,
    path: Path,
    origin: Origin,
    start: Option<Place>,
}

#[derive(Clone, Copy, Debug)]
struct SortField {
    field: Field,
    descending: bool,
}

/// One way to find the states.
#[derive(Debug)]
struct Path {
    /// `None` reads the views themselves.
    index: Option<u8>,
    /// The fields by which its keys are sorted. The last one is the partition.
    fields: Vec<Field>,
    ranges: KeyRanges,
    merit: Merit,
}

/// The advantages of a path, the most important one first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Merit {
    looks_up_partitions: bool,
    equalities: usize,
    has_order: bool,
    has_range: bool,
}

impl Plan {
    /// Plans a select on a generation of a projection that has this schema.
    ///
    /// # Errors
    /// [`Rejection`].
    pub fn new(
        projection: Id,
        generation: u32,
        schema: &Schema,
        request: &Request,
    ) -> Result<Plan, Rejection> {
        if request.count_only && !(request.order.is_empty() && request.after.is_empty()) {
            let message = "a count has neither an order nor pages";
            return Err(Rejection::invalid("count_only", message));
        }
        let filters = Filter::all(schema, &request.conditions)?;
        let order = significant_order(schema, request, &filters)?;
        let output = output_columns(schema, request)?;
        let mut origin = Origin {
            projection,
            generation,
            fingerprint: fingerprint(schema, &filters, &order),
            index: None,
        };

        // List the paths. Among equally good ones the last is taken, which is the first declared.
        let mut paths = vec![Path::new(None, &[], &filters, &order)];
        for (index, columns) in (0..).zip(schema.indexes()) {
            paths.push(Path::new(Some(index), columns, &filters, &order));
        }
        paths.reverse();

        // A later page stays on the path of the first, even if its limit is different.
        let mut start = None;
        if !request.after.is_empty() {
            let (index, place) = resume(origin, &request.after)?;
            paths.retain(|path| path.index == index);
            let suits = |path: &Path| path.merit.has_order || matches!(place, Place::Sorted { .. });
            if !paths.iter().any(suits) {
                return Err(foreign_token());
            }
            start = Some(place);
        }
        let may_sort = request.limit.is_some_and(|limit| limit <= SORTED_ROWS_MAX);
        paths.retain(|path| path.merit.has_order || may_sort);
        let best = paths.into_iter().max_by_key(|path| path.merit);
        let path = best.ok_or(Rejection::OrderNeedsIndex)?;
        origin.index = path.index;

        let filtered = filters.iter().filter_map(|filter| filter.field.column());
        let sorted = order.iter().filter_map(|sort| sort.field.column());
        let wanted = filtered.chain(sorted).chain(output.iter().copied());
        let reader = ColumnReader::new(schema.columns(), wanted);
        Ok(Plan {
            filters,
            order,
            output,
            reader,
            path,
            origin,
            start,
        })
    }

    /// Returns the number of the index to read, or `None` if the views are read.
    pub fn index(&self) -> Option<u8> {
        self.path.index
    }

    /// Returns the keys that can belong to matching states, whatever page is requested.
    pub fn ranges(&self) -> &KeyRanges {
        &self.path.ranges
    }

    /// True if the keys are not in the requested order, so that all matching states must be sorted.
    pub fn sorts(&self) -> bool {
        !self.path.merit.has_order
    }

    /// Returns the place of the last row of the previous page.
    pub fn start(&self) -> Option<&Place> {
        self.start.as_ref()
    }

    /// Returns the numbers of the columns that each row has.
    pub fn output(&self) -> &[usize] {
        &self.output
    }

    /// Reads the columns of a state that the select needs.
    pub fn read<'a>(&'a self, state: &'a [u8]) -> StateValues<'a> {
        self.reader.read(state)
    }

    /// True if a state satisfies all conditions.
    pub fn matches(&self, partition: &Partition, state: &StateValues<'_>) -> bool {
        self.filters
            .iter()
            .all(|filter| filter.accepts(&filter.field.value(partition, state)))
    }

    /// Returns the prefix of a key up to its first text that is cut and matters for the order. The
    /// index does not have the order of the states with that prefix, so they must be sorted.
    pub fn unsorted_prefix<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let mut rest = key;
        for field in &self.path.fields {
            if *field == Field::Partition {
                break;
            }
            let (value, following) = index_key::split_value(rest)?;
            rest = following;
            let is_ordered = self.order.iter().any(|sort| sort.field == *field);
            if is_ordered && index_key::is_cut(value) {
                return Some(&key[..key.len() - rest.len()]);
            }
        }
        None
    }

    /// Returns bytes that sort as the states are to be sorted, and differ for each partition.
    ///
    /// # Errors
    /// [`Rejection::SortKeyTooLong`].
    pub fn sort_key(
        &self,
        partition: &Partition,
        state: &StateValues<'_>,
    ) -> Result<Vec<u8>, Rejection> {
        let mut key = Vec::new();
        for sort in &self.order {
            let start = key.len();
            let value = sort.field.value(partition, state);
            index_key::put_value(&mut key, &value, SORT_KEY_BYTES_MAX);
            if key.len() > SORT_KEY_BYTES_MAX {
                return Err(Rejection::SortKeyTooLong);
            }
            if sort.descending {
                for byte in &mut key[start..] {
                    *byte = !*byte;
                }
            }
        }
        key.extend_from_slice(partition.as_bytes());
        Ok(key)
    }

    /// Returns the token for the page after the row at this place.
    pub fn token(&self, place: &Place) -> Bytes {
        token::encode(self.origin, place)
    }
}

impl Path {
    /// Returns the path through an index with these columns, or through the views.
    fn new(index: Option<u8>, columns: &[usize], filters: &[Filter], order: &[SortField]) -> Path {
        let mut fields: Vec<Field> = columns.iter().copied().map(Field::Column).collect();
        fields.push(Field::Partition);

        // An index is narrowed by its columns only.
        let narrowing = &fields[..columns.len().max(1)];
        let (ranges, mut merit) = key_ranges(narrowing, filters);
        merit.looks_up_partitions = index.is_none() && merit.equalities > 0;

        // Fields that have one value in all matching states do not affect the order.
        let is_backwards = order.first().is_some_and(|sort| sort.descending);
        let mut varying = fields.iter().filter(|field| !is_fixed(**field, filters));
        merit.has_order = order
            .iter()
            .all(|sort| sort.descending == is_backwards && varying.next() == Some(&sort.field));
        Path {
            index,
            ranges: KeyRanges::new(ranges, is_backwards && merit.has_order),
            fields,
            merit,
        }
    }
}

/// Returns ascending ranges with the keys of all matching states, for keys that start with these fields.
fn key_ranges(fields: &[Field], filters: &[Filter]) -> (Vec<Range<Vec<u8>>>, Merit) {
    let mut merit = Merit::default();
    let everything = || Vec::new()..vec![AFTER_ALL];
    let mut ranges = vec![everything()];
    for field in fields {
        let of_field = || filters.iter().filter(|filter| filter.field == *field);

        // Listed values multiply the ranges, and the next field can narrow each of them.
        let listed = of_field().filter_map(Filter::listed_values);
        let fewest = listed.min_by_key(|values| values.len());
        if let Some(values) = fewest.filter(|values| ranges.len() * values.len() <= VALUES_MAX) {
            let mut parts: Vec<_> = values.iter().map(|value| field.keys_of(value)).collect();
            // Cut texts can have the same keys.
            parts.dedup();
            ranges = narrowed(&ranges, &parts);
            merit.equalities += 1;
            continue;
        }

        // Bounds leave many values of this field, so later fields cannot narrow the ranges.
        let mut part = everything();
        for filter in of_field() {
            let covering = filter.covering_range();
            part = part.start.max(covering.start)..part.end.min(covering.end);
            merit.has_range |= filter.is_range();
        }
        return (narrowed(&ranges, &[part]), merit);
    }
    (ranges, merit)
}

/// Narrows ranges that each have the keys with one prefix, to those that continue within a part.
fn narrowed(ranges: &[Range<Vec<u8>>], parts: &[Range<Vec<u8>>]) -> Vec<Range<Vec<u8>>> {
    let mut narrowed = Vec::with_capacity(ranges.len() * parts.len());
    for range in ranges {
        let prefix = &range.start[..];
        for part in parts {
            narrowed.push([prefix, &part.start].concat()..[prefix, &part.end].concat());
        }
    }
    narrowed
}

/// True if all matching states have the same value in a field.
fn is_fixed(field: Field, filters: &[Filter]) -> bool {
    let has_one_value = |filter: &Filter| filter.listed_values().map(<[Value]>::len) == Some(1);
    filters
        .iter()
        .any(|filter| filter.field == field && has_one_value(filter))
}

/// Validates the order of a request, and leaves out the columns that cannot affect it.
fn significant_order(
    schema: &Schema,
    request: &Request,
    filters: &[Filter],
) -> Result<Vec<SortField>, Rejection> {
    if request.order.len() > ORDER_COLUMNS_MAX {
        let message = format!("an order may have at most {ORDER_COLUMNS_MAX} columns");
        return Err(Rejection::invalid("order", message));
    }
    let mut order: Vec<SortField> = Vec::new();
    // No two states have the same partition, so nothing after it matters.
    let mut is_total = is_fixed(Field::Partition, filters);
    for requested in &request.order {
        let field = Field::named(schema, &requested.column, "order")?;
        let is_repeated = order.iter().any(|earlier| earlier.field == field);
        if !is_total && !is_repeated && !is_fixed(field, filters) {
            order.push(SortField {
                field,
                descending: requested.descending,
            });
        }
        is_total |= field == Field::Partition;
    }
    Ok(order)
}

fn output_columns(schema: &Schema, request: &Request) -> Result<Vec<usize>, Rejection> {
    let names = match &request.columns {
        _ if request.count_only => return Ok(Vec::new()),
        Columns::All => return Ok((0..schema.columns().len()).collect()),
        Columns::Named(names) => names,
    };
    if names.len() > COLUMNS_MAX {
        let message = format!("a select may return at most {COLUMNS_MAX} columns");
        return Err(Rejection::invalid("columns", message));
    }
    let mut numbers = Vec::with_capacity(names.len());
    for name in names {
        let Field::Column(number) = Field::named(schema, name, "columns")? else {
            let message = "every row has its partition; list only declared columns";
            return Err(Rejection::invalid("columns", message));
        };
        numbers.push(number);
    }
    Ok(numbers)
}

/// Hashes everything that determines which rows there are and how they are ordered.
fn fingerprint(schema: &Schema, filters: &[Filter], order: &[SortField]) -> u64 {
    // The order of the conditions does not matter.
    let mut identities = Vec::new();
    for filter in filters {
        let mut identity = Vec::new();
        filter.identify(schema, &mut identity);
        identities.push(identity);
    }
    identities.sort_unstable();

    let mut bytes = identities.concat();
    for sort in order {
        bytes.push(u8::from(sort.descending));
        sort.field.identify(schema, &mut bytes);
    }
    xxh3_64(&bytes)
}

/// Returns the index and the place in a token, if it was issued for this select.
fn resume(expected: Origin, token: &Bytes) -> Result<(Option<u8>, Place), Rejection> {
    if token.len() > 2 * SORT_KEY_BYTES_MAX {
        return Err(foreign_token());
    }
    let (origin, place) = token::decode(token.clone()).map_err(|_| foreign_token())?;
    if origin.projection != expected.projection || origin.generation != expected.generation {
        return Err(Rejection::StaleToken);
    }
    if origin.fingerprint != expected.fingerprint {
        return Err(foreign_token());
    }
    Ok((origin.index, place))
}

fn foreign_token() -> Rejection {
    let message = "the token is not from a select with these conditions and this order";
    Rejection::invalid("after", message)
}

#[cfg(test)]
mod tests;
