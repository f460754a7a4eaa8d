//! A read model. It lives in memory, and is built from the log at each start.
//! If you erase a stream, restart the application to remove its task.

use std::collections::BTreeMap;

use annals_es::Recorded;
use annals_es::read_model::{InMemory, ModelError, ReadModel};

use crate::task::TaskEvent;

/// The titles of open tasks, by id.
pub(crate) type Titles = BTreeMap<String, String>;

pub(crate) struct OpenTasks;

impl ReadModel<InMemory<Titles>> for OpenTasks {
    const NAME: &'static str = "open_tasks";
    const VERSION: u32 = 1;
    type Event = TaskEvent;

    async fn apply(
        &self,
        titles: &mut Titles,
        event: TaskEvent,
        recorded: &Recorded,
    ) -> Result<(), ModelError> {
        match event {
            TaskEvent::TaskAdded { title } => titles.insert(recorded.entity().to_owned(), title),
            TaskEvent::TaskCompleted => titles.remove(recorded.entity()),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annals_es::read_model::Projector;
    use annals_es::{BoxError, Memory, Repository};

    use super::*;
    use crate::task::{Command, Task};

    #[tokio::test]
    async fn a_completed_task_is_not_open() -> Result<(), BoxError> {
        let store = Memory::default();
        let titles = InMemory::default();
        let projector = Projector::spawn(store.clone(), titles.clone(), OpenTasks);
        let tasks = Repository::<Task, _>::new(store);
        tasks
            .execute(
                "1",
                &Command::Add {
                    title: "Water the plants".into(),
                },
            )
            .await?;
        tasks
            .execute(
                "2",
                &Command::Add {
                    title: "Feed the cat".into(),
                },
            )
            .await?;
        let done = tasks.execute("1", &Command::Complete).await?;
        projector
            .wait_for(done.position, Duration::from_secs(10))
            .await?;
        assert_eq!(
            Vec::from_iter(titles.get().await.values()),
            ["Feed the cat"]
        );
        Ok(())
    }
}
