//! Keeps large types out of the debug information of the code that only passes them on.

/// Defines `$name`, a shared pointer to a `$target` that does not reveal this type to the compiler.
///
/// Each object file describes all types that it can reach through fields. So a field of a type that
/// is used everywhere can add its whole tree of types to hundreds of files. A generic wrapper would
/// not help, since its parameter is described too.
macro_rules! hidden {
    ($visibility:vis $name:ident: $target:ty) => {
        #[derive(Clone)]
        $visibility struct $name(std::sync::Arc<dyn std::any::Any + Send + Sync>);

        impl From<$target> for $name {
            fn from(target: $target) -> Self {
                Self(std::sync::Arc::new(target))
            }
        }

        impl std::ops::Deref for $name {
            type Target = $target;

            fn deref(&self) -> &$target {
                self.0.downcast_ref().expect("it was made of this type")
            }
        }
    };
}

pub(crate) use hidden;
