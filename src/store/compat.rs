//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    TemporaryPin,
    blocks::{AddGuard, Blocks, Collection, MarkStep, Marker, RemovalGeneration},
};

renamed!(Adding => AddGuard);
renamed!(Keeper => Marker);
renamed!(Walked => MarkStep);
renamed!(Moment => RemovalGeneration);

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
renamed!(UnderWay => TemporaryPin);
