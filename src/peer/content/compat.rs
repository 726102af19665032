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
crate::base::renamed!(News => AddEventFilter);
crate::base::renamed!(Mend => Repair);
crate::base::renamed!(Verified => VerifyEvent);
crate::base::renamed!(Found => WalkEvent);
crate::base::renamed!(Rules => IgnoreRules);
crate::base::renamed!(Stamps => TarMetadata);
#[doc(hidden)]
pub use super::repo_transfer::ImportSource as Origin;
crate::base::renamed!(Got => SourceBlock);
crate::base::renamed!(TakeFiles => FilesImport);
crate::base::renamed!(LeftBehind => Skipped);
crate::base::renamed!(MoveError => TransferError);
crate::base::renamed!(MoveEvent => ImportEvent);
crate::base::renamed!(Moved => ImportProgress);
crate::base::renamed!(Counts => ImportCounters);
