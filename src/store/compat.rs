//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    TemporaryPin,
    blocks::{AddGuard, Blocks, Collection, MarkStep, Marker, RemovalGeneration},
};

#[doc(hidden)]
#[deprecated(note = "renamed to `AddGuard`")]
pub type Adding = AddGuard;
#[doc(hidden)]
#[deprecated(note = "renamed to `Marker`")]
pub type Keeper = Marker;
#[doc(hidden)]
#[deprecated(note = "renamed to `MarkStep`")]
pub type Walked = MarkStep;
#[doc(hidden)]
#[deprecated(note = "renamed to `RemovalGeneration`")]
pub type Moment = RemovalGeneration;

impl Blocks {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `marker`")]
    pub fn keeper(&self) -> Option<Marker> {
        self.marker()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `removal_generation`")]
    pub fn moment(&self) -> RemovalGeneration {
        self.removal_generation()
    }
}

impl Collection {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `marker`")]
    pub fn keeper(&mut self) -> &mut Marker {
        self.marker()
    }
}
#[doc(hidden)]
#[deprecated(note = "renamed to `TemporaryPin`")]
pub type UnderWay = TemporaryPin;
