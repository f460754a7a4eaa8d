//! Runs the steps of a statement and then its query, or explains them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Instant;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use datafusion_execution::TaskContext;
use futures::TryStreamExt;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::flow::Flow;
use super::{Output, Runner};
use crate::engine::error::{Error, Result};
use crate::engine::functions::Context;
use crate::engine::plan::{
    Explainer, KeyTransfer, Node, Op, Optimizer, Plan, Program, StepKind, TagColumns,
};
use crate::engine::tables::{Scan, Snapshot};
use crate::engine::types::{Type, Value, arrays};

/// What a statement returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Rows,
    Explain,
    /// Runs the query, and returns its plan with the numbers of rows.
    ExplainAnalyze,
}

/// A statement that is ready to run.
#[derive(Clone)]
pub(crate) struct Statement {
    pub(crate) program: Arc<Program>,
    pub(crate) mode: Mode,
    pub(crate) parameters: Vec<Value<'static>>,
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) task: Arc<TaskContext>,
    pub(crate) threads: usize,
    pub(crate) is_canceled: Arc<AtomicBool>,
}

impl Statement {
    /// Sends the batches of the result. It returns `Ok` only if it has sent all, or the output has stopped it.
    pub(crate) async fn run(self, output: &mut Output<'_>) -> Result<()> {
        let Statement {
            program,
            mode,
            parameters,
            snapshot,
            task,
            threads,
            is_canceled,
        } = self;
        let started = Instant::now();
        let runner = Arc::new(Runner {
            snapshot,
            task,
            threads,
            types: program.columns.iter().map(|(_, ty)| *ty).collect(),
            next_column: AtomicUsize::new(program.columns.len()),
            stored: Mutex::default(),
            is_canceled,
            tags: TagColumns::of(&program),
            tags_warning: OnceCell::new(),
        });
        let optimize = |plan: &Plan, results: &[Option<Op>]| {
            Optimizer {
                context: runner.context(),
                parameters: &parameters,
                steps: &program.steps,
                results,
            }
            .optimize(plan.clone())
        };

        // Each plan is optimized with the results of the steps before it.
        let mut results = vec![None; program.steps.len()];
        let mut plans = Vec::new();
        for (index, step) in program.steps.iter().enumerate() {
            if !step.runs_ahead() {
                continue;
            }
            let plan = optimize(&step.plan, &results);
            if mode != Mode::Explain {
                let flow = runner.start_optimized(&plan, &step.outputs)?;
                if step.kind == StepKind::Value {
                    results[index] = Some(step_result(flow).await?);
                } else {
                    runner.store(index, flow.batches).await?;
                }
            }
            plans.push((Some(index), plan));
        }

        let query = optimize(&program.query, &results);
        let mut rows = 0;
        if mode != Mode::Explain {
            let columns: Vec<_> = program.outputs.iter().map(|(_, id)| *id).collect();
            let mut flow = runner.start_optimized(&query, &columns)?;
            while let Some(batch) = flow.batches.try_next().await? {
                rows += batch.num_rows();
                if mode == Mode::Rows
                    && output
                        .send(to_result(&batch, &flow.layout.types, runner.context())?)
                        .await
                        .is_err()
                {
                    return Ok(());
                }
            }
        }
        if mode == Mode::Rows {
            return Ok(());
        }

        let elapsed = started.elapsed();
        plans.push((None, query));
        let mut lines = explain(&runner, &program, &plans, mode).await?;
        if mode == Mode::ExplainAnalyze {
            lines.push(format!(
                "Result: {rows} rows in {:.3} ms",
                elapsed.as_secs_f64() * 1000.0
            ));
        }
        let lines: Vec<_> = lines.into_iter().map(Value::text).collect();
        let _ = output
            .send(RecordBatch::try_from_iter([(
                "c0",
                arrays::build(Type::Text, &lines),
            )])?)
            .await;
        Ok(())
    }
}

/// Returns what replaces a subquery. Its failure is deferred, because it may be in a branch that is
/// never taken.
async fn step_result(mut flow: Flow) -> Result<Op> {
    match flow.batches.try_next().await {
        Ok(Some(batch)) => {
            let value = arrays::read(batch.column(0), 0, flow.layout.types[0]);
            Ok(Op::Constant(value.into_owned()))
        }
        Ok(None) => Err(Error::internal("an aggregate returned no row")),
        Err(error) if error.is_caused_by_data() => Ok(Op::Fail(Arc::new(error))),
        Err(error) => Err(error),
    }
}

/// Converts a batch to the Arrow types of a result.
fn to_result(batch: &RecordBatch, types: &[Type], context: &Context) -> Result<RecordBatch> {
    if types.is_empty() {
        return Ok(batch.clone());
    }
    let mut columns = Vec::new();
    for (index, (array, ty)) in batch.columns().iter().zip(types).enumerate() {
        columns.push((format!("c{index}"), result_column(array, *ty, context)?));
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

/// Narrows integers to the width of their type, and writes the values of the catalog's types as text.
fn result_column(array: &ArrayRef, ty: Type, context: &Context) -> Result<ArrayRef> {
    if !ty.has_own_text() {
        return Ok(cast(array, &ty.to_result_arrow())?);
    }
    let values = (0..array.len()).map(|row| arrays::read(array, row, ty));
    let texts = values.map(|value| context.catalog.cast(value, ty, Type::Text, context.zone()));
    arrays::collect(Type::Text, texts)
}

/// Describes the plans of the steps and of the query.
async fn explain(
    runner: &Runner,
    program: &Program,
    plans: &[(Option<usize>, Plan)],
    mode: Mode,
) -> Result<Vec<String>> {
    let explainer = Explainer {
        columns: &program.columns,
        zone: runner.context().zone(),
    };
    let mut lines = Vec::new();
    for (step, plan) in plans {
        lines.extend(step.map(|step| format!("Step {}", step + 1)));
        let keys = Vec::from_iter(plan.walk().filter_map(|join| runner.key_transfer(join)));
        for (depth, line, scan) in explainer.lines(plan) {
            let indent = "  ".repeat(depth + usize::from(step.is_some()));
            lines.push(format!("{indent}{line}"));
            let Some(scan) = scan else { continue };

            let mut details = if is_repeated(plan, scan) {
                vec!["reads: what each row of the join needs".to_owned()]
            } else {
                describe_scan(runner, &explainer, scan, &keys).await?
            };
            if mode == Mode::ExplainAnalyze {
                details.push(format!("rows received: {}", scan.received()));
            }
            lines.extend(details.iter().map(|detail| format!("{indent}  {detail}")));
        }
    }
    Ok(lines)
}

/// True if a lateral join plans a scan again for each row.
fn is_repeated(plan: &Plan, scan: &Scan) -> bool {
    let is_scan = |node: &Node| matches!(node, Node::Scan(other) if std::ptr::eq(&**other, scan));
    let mut laterals = plan
        .walk()
        .filter(|plan| matches!(plan.node, Node::Lateral { .. }));
    laterals.any(|lateral| lateral.inputs[1].any(&is_scan))
}

/// Describes the conditions that a scan passes to the node.
fn pushed_conditions(explainer: &Explainer<'_>, scan: &Scan, keys: &[KeyTransfer]) -> Vec<String> {
    let mut lines = Vec::new();
    for (label, conditions) in [
        ("node checks", &scan.exact),
        ("node narrows by", &scan.inexact),
    ] {
        if !conditions.is_empty() {
            lines.push(format!("{label}: {}", explainer.list(conditions, " AND ")));
        }
    }
    for transfer in keys {
        if let Some(column) = scan.column_name(transfer.column) {
            let source = explainer.list([&transfer.source], "");
            lines.push(format!("join keys: {column} from {source}"));
        }
    }
    lines
}

/// Describes what a scan asks for, and how the node would find it.
async fn describe_scan(
    runner: &Runner,
    explainer: &Explainer<'_>,
    scan: &Scan,
    keys: &[KeyTransfer],
) -> Result<Vec<String>> {
    let mut lines = pushed_conditions(explainer, scan, keys);

    // A point in time that depends on a step is not known unless the step has run.
    if scan.as_of.iter().any(|it| it.as_constant().is_none()) {
        return Ok(lines);
    }
    let has_keys = keys.iter().any(|key| scan.columns.contains(&key.column));
    for line in scan.explain(&runner.snapshot).await? {
        lines.push(match line.strip_prefix("reads:") {
            Some(source) if has_keys => format!("reads without keys:{source}"),
            _ => line,
        });
    }
    Ok(lines)
}
