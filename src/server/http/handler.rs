//! Turns an `async fn` with typed arguments into a handler, and reads its [`Signature`] off its type.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use futures_util::future::BoxFuture;

use crate::http::error::ApiError;
use crate::http::input::{Incoming, Input};
use crate::http::metrics::Metrics;
use crate::http::output::Output;
use crate::http::signature::Signature;
use xcron_runtime::boxed::pin_in_place;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;

/// A router's state, which gives the shared steps of every route their request ids, metrics and scheduling.
pub(crate) trait RouteState: Send + Sync + 'static {
    fn entropy(&self) -> &dyn Entropy;

    /// Where requests are counted, and the clock that times them.
    fn meter(&self) -> Option<(&Metrics, &dyn Clock)>;

    /// See [`xcron_runtime::busy_threads::BusyThreads::keep_in_step`].
    fn keep_in_step(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// A route handler of the form `async fn(State<Arc<S>>, inputs...) -> Result<impl Output, ApiError>`. `Inputs` is the
/// tuple of its [`Input`] types.
pub(crate) trait Handler<S, Inputs>: Copy + Send + Sync + 'static {
    fn signature() -> Signature;

    fn call(self, state: Arc<S>, request: Incoming) -> BoxFuture<'static, Result<Response, ApiError>>;
}

macro_rules! handler {
    ($($input:ident $value:ident)*) => {
        impl<S, F, Fut, R, $($input),*> Handler<S, ($($input,)*)> for F
        where
            S: RouteState,
            F: Fn(State<Arc<S>>, $($input),*) -> Fut + Copy + Send + Sync + 'static,
            Fut: Future<Output = Result<R, ApiError>> + Send,
            R: Output,
            $($input: Input,)*
        {
            fn signature() -> Signature {
                let mut signature = Signature::default();
                $($input::describe(&mut signature);)*
                R::describe(&mut signature);
                signature
            }

            #[allow(unused_mut, reason = "a handler may have no inputs")]
            fn call(self, state: Arc<S>, mut request: Incoming) -> BoxFuture<'static, Result<Response, ApiError>> {
                pin_in_place(|| async move {
                    $(let $value = $input::extract(&mut request).await?;)*
                    let _reservation = request.finish();
                    state.keep_in_step().await;
                    self(State(state), $($value),*).await.map(R::into_response)
                })
            }
        }
    };
}

handler!();
handler!(A a);
handler!(A a B b);
handler!(A a B b C c);
handler!(A a B b C c D d);
handler!(A a B b C c D d E e);
handler!(A a B b C c D d E e G g);
handler!(A a B b C c D d E e G g H h);
handler!(A a B b C c D d E e G g H h I i);
