//! The values and the checks that users give to the test of a saga.

use std::{any::type_name, pin::Pin, rc::Rc};

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::super::cx::Common;
use crate::{base::attempt::catch_panic, saga::Saga};

type Local<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
type Make = Box<dyn for<'a> Fn(&'a mut Common) -> Local<'a, ()>>;
type Check = Box<dyn for<'a> Fn(&'a Common, Saga<Bytes>) -> Local<'a, Result<(), String>>>;

/// The values and the checks of users.
#[derive(Default)]
pub(super) struct Fixtures {
    factories: Vec<Make>,
    checks: Vec<Check>,
}

impl Fixtures {
    /// Adds a function that makes a value for the steps.
    pub(super) fn add_value<T: Send + Sync + 'static>(
        &mut self,
        make: impl AsyncFn() -> T + 'static,
    ) {
        let make = Rc::new(make);
        self.factories.push(Box::new(move |common| {
            let make = Rc::clone(&make);
            Box::pin(async move { common.add(make().await) })
        }));
    }

    /// Adds a check of such a value, which runs when a saga has ended.
    pub(super) fn add_check<V: 'static, T: DeserializeOwned>(
        &mut self,
        check: impl AsyncFn(&V, &Saga<T>) -> Result<(), String> + 'static,
    ) {
        let check = Rc::new(check);
        self.checks.push(Box::new(move |common, ended| {
            let check = Rc::clone(&check);
            Box::pin(async move {
                let name = type_name::<V>();
                let value = common.find::<V>().ok_or_else(|| {
                    format!("the check needs a value of type {name}: add one with `.with(..)`")
                })?;
                let ended = ended.decoded().map_err(|error| error.to_string())?;
                check(value, &ended).await
            })
        }));
    }

    /// Tells whether there is no check.
    pub(super) fn has_no_checks(&self) -> bool {
        self.checks.is_empty()
    }

    /// Makes new values.
    ///
    /// # Errors
    /// The message of a panic.
    pub(super) async fn values(&self) -> Result<Common, String> {
        let mut common = Common::default();
        for make in &self.factories {
            catch_panic(make(&mut common)).await?;
        }
        Ok(common)
    }

    /// Runs the checks for a saga that has ended.
    ///
    /// # Errors
    /// The message of the first check that fails.
    pub(super) async fn check(&self, common: &Common, ended: &Saga<Bytes>) -> Result<(), String> {
        for check in &self.checks {
            let checked = catch_panic(check(common, ended.clone())).await;
            checked.map_err(|said| format!("it panicked: {said}")).flatten()?;
        }
        Ok(())
    }
}
