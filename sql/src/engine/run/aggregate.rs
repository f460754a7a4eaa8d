//! Grouping, on DataFusion's hash aggregation with our accumulators.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion_common::Result as DataFusionResult;
use datafusion_common::ScalarValue;
use datafusion_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion_expr::{AggregateUDF, AggregateUDFImpl, Signature, Volatility};
use datafusion_functions_aggregate::count::count_udaf;
use datafusion_physical_expr::aggregate::AggregateExprBuilder;
use datafusion_physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};

use super::Runner;
use super::flow::{Flow, Layout};
use crate::engine::error::Result;
use crate::engine::functions::aggregate::{Accumulator, Aggregate, Fold};
use crate::engine::plan::{ColumnId, Expr, Op};
use crate::engine::types::{Type, Value, Zone, arrays};

impl Runner {
    /// Groups by SQL's equality. Of equal values that differ, such as 1.0 and 1.00, a group shows
    /// the first.
    pub(super) fn group(
        self: &Arc<Self>,
        input: Flow,
        keys: &[(ColumnId, Expr)],
        mut aggregates: Vec<(ColumnId, Expr)>,
    ) -> Result<Flow> {
        let input = self.compute(input, keys.to_vec());
        let columns: Vec<_> = keys
            .iter()
            .map(|(id, key)| Expr::column(*id, key.ty))
            .collect();
        for ((id, key), column) in keys.iter().zip(&columns) {
            if key.ty.needs_key() {
                aggregates.push((
                    *id,
                    column
                        .clone()
                        .folded("first", Fold::First, Vec::new(), key.ty),
                ));
            }
        }
        let (input, keys) = self.materialize(input, columns.into_iter().map(Expr::keyed));
        self.aggregate(input, &keys, aggregates)
    }

    /// Groups by the Arrow values of columns.
    pub(super) fn aggregate(
        self: &Arc<Self>,
        mut input: Flow,
        keys: &[Expr],
        mut aggregates: Vec<(ColumnId, Expr)>,
    ) -> Result<Flow> {
        if keys.is_empty() && aggregates.is_empty() {
            aggregates.push((
                self.temporary(),
                Expr::bool(true).folded("count", Fold::Count, Vec::new(), Type::Int8),
            ));
        }

        // The arguments are evaluated only for rows that pass the aggregate's filter.
        let filters = aggregates.iter().map(|(_, call)| call.args[0].clone());
        let filter_columns;
        (input, filter_columns) = self.materialize(input, filters);
        let mut all_inputs = Vec::new();
        for ((_, call), column) in aggregates.iter().zip(&filter_columns) {
            let filter = if call.args[0].as_constant().is_some() {
                &call.args[0]
            } else {
                column
            };
            all_inputs.extend(
                call.args[1..]
                    .iter()
                    .map(|argument| argument.clone().only_if(filter)),
            );
        }
        let (input, all_inputs) = self.materialize(input, all_inputs);

        let mut all_inputs = all_inputs.iter();
        let mut functions = Vec::new();
        for ((id, call), filter) in aggregates.iter().zip(&filter_columns) {
            let Op::Aggregate(aggregate) = &call.op else {
                unreachable!("the expression is an aggregate")
            };
            let mut arguments: Vec<_> = all_inputs.by_ref().take(aggregate.inputs.len()).collect();
            let function = if aggregate.fold == Fold::Count && !aggregate.is_distinct {
                arguments.truncate(1);
                count_udaf()
            } else {
                arguments.push(filter);
                let signature = Signature::variadic_any(Volatility::Immutable);
                Arc::new(AggregateUDF::from(Function {
                    aggregate: Arc::clone(aggregate),
                    zone: self.context().zone(),
                    signature,
                }))
            };
            let arguments = arguments
                .into_iter()
                .map(|column| input.layout.physical(column))
                .collect::<Result<_>>()?;
            let builder = AggregateExprBuilder::new(function, arguments)
                .schema(Arc::clone(&input.layout.schema));
            functions.push(Arc::new(builder.alias(format!("aggregate{id}")).build()?));
        }

        let mut groups = Vec::new();
        let mut columns = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            groups.push((input.layout.physical(key)?, format!("key{index}")));
            columns.extend(key.as_column().map(|id| (id, key.ty)));
        }
        columns.extend(aggregates.iter().map(|(id, call)| (*id, call.ty)));

        let schema = Arc::clone(&input.layout.schema);
        let no_filters = vec![None; functions.len()];
        let groups = PhysicalGroupBy::new_single(groups);
        let operator = AggregateExec::try_new(
            AggregateMode::Single,
            groups,
            functions,
            no_filters,
            input.into_operator()?,
            schema,
        )?;
        self.execute(&operator, Layout::new(columns))
    }
}

/// One of our aggregates, as DataFusion needs it. Its last argument is the result of the filter.
#[derive(Debug, PartialEq)]
struct Function {
    aggregate: Arc<Aggregate>,
    zone: Zone,
    signature: Signature,
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.aggregate.name.hash(state);
    }
}

impl AggregateUDFImpl for Function {
    fn name(&self) -> &str {
        "fold"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> DataFusionResult<DataType> {
        Ok(self.aggregate.result.to_arrow())
    }

    fn accumulator(
        &self,
        _: AccumulatorArgs<'_>,
    ) -> DataFusionResult<Box<dyn datafusion_expr::Accumulator>> {
        Ok(Box::new(Group {
            aggregate: Arc::clone(&self.aggregate),
            zone: self.zone,
            accumulator: Accumulator::default(),
        }))
    }

    fn state_fields(&self, arguments: StateFieldsArgs<'_>) -> DataFusionResult<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(
            format!("{}[state]", arguments.name),
            DataType::Utf8,
            true,
        ))])
    }
}

#[derive(Debug)]
struct Group {
    aggregate: Arc<Aggregate>,
    zone: Zone,
    accumulator: Accumulator,
}

impl datafusion_expr::Accumulator for Group {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> DataFusionResult<()> {
        let (filter, inputs) = columns.split_last().expect("there is a filter");
        let mut row: Vec<Value<'_>> = Vec::with_capacity(inputs.len());
        for (index, passes) in filter.as_boolean().iter().enumerate() {
            if passes == Some(true) {
                row.clear();
                row.extend(
                    inputs
                        .iter()
                        .zip(&self.aggregate.inputs)
                        .map(|(input, ty)| arrays::read(input, index, *ty)),
                );
                self.accumulator.add(&self.aggregate, &row)?;
            }
        }
        Ok(())
    }

    fn evaluate(&mut self) -> DataFusionResult<ScalarValue> {
        let result = self.accumulator.result(&self.aggregate, self.zone)?;
        ScalarValue::try_from_array(&arrays::build(self.aggregate.result, &[result]), 0)
    }

    fn size(&self) -> usize {
        self.accumulator.size()
    }

    fn state(&mut self) -> DataFusionResult<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Utf8(Some(self.accumulator.save()?))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DataFusionResult<()> {
        for saved in states[0].as_string::<i32>().iter().flatten() {
            self.accumulator.merge(&self.aggregate, saved)?;
        }
        Ok(())
    }
}
