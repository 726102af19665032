//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    AddEventFilter, IgnoreRules, Repair, TarMetadata, VerifyEvent, WalkEvent,
    repo_transfer::{
        FilesImport, ImportCounters, ImportEvent, ImportProgress, Skipped, SourceBlock,
        TransferError,
    },
};

#[doc(hidden)]
pub use super::repo_transfer as moving;
renamed!(News => AddEventFilter);
renamed!(Mend => Repair);
renamed!(Verified => VerifyEvent);
renamed!(Found => WalkEvent);
renamed!(Rules => IgnoreRules);
renamed!(Stamps => TarMetadata);
#[doc(hidden)]
pub use super::repo_transfer::ImportSource as Origin;
renamed!(Got => SourceBlock);
renamed!(TakeFiles => FilesImport);
renamed!(LeftBehind => Skipped);
renamed!(MoveError => TransferError);
renamed!(MoveEvent => ImportEvent);
renamed!(Moved => ImportProgress);
renamed!(Counts => ImportCounters);
