//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    AddEventFilter, IgnoreRules, Repair, TarMetadata, VerifyEvent, WalkEvent,
    repo_transfer::{FilesImport, ImportCounters, ImportEvent, ImportProgress, Skipped, SourceBlock, TransferError},
};

#[doc(hidden)]
pub use super::repo_transfer as moving;
#[doc(hidden)]
#[deprecated(note = "renamed to `AddEventFilter`")]
pub type News = AddEventFilter;
#[doc(hidden)]
#[deprecated(note = "renamed to `Repair`")]
pub type Mend = Repair;
#[doc(hidden)]
#[deprecated(note = "renamed to `VerifyEvent`")]
pub type Verified = VerifyEvent;
#[doc(hidden)]
#[deprecated(note = "renamed to `WalkEvent`")]
pub type Found = WalkEvent;
#[doc(hidden)]
#[deprecated(note = "renamed to `IgnoreRules`")]
pub type Rules = IgnoreRules;
#[doc(hidden)]
#[deprecated(note = "renamed to `TarMetadata`")]
pub type Stamps = TarMetadata;
#[doc(hidden)]
pub use super::repo_transfer::ImportSource as Origin;
#[doc(hidden)]
#[deprecated(note = "renamed to `SourceBlock`")]
pub type Got = SourceBlock;
#[doc(hidden)]
#[deprecated(note = "renamed to `FilesImport`")]
pub type TakeFiles = FilesImport;
#[doc(hidden)]
#[deprecated(note = "renamed to `Skipped`")]
pub type LeftBehind = Skipped;
#[doc(hidden)]
#[deprecated(note = "renamed to `TransferError`")]
pub type MoveError = TransferError;
#[doc(hidden)]
#[deprecated(note = "renamed to `ImportEvent`")]
pub type MoveEvent = ImportEvent;
#[doc(hidden)]
#[deprecated(note = "renamed to `ImportProgress`")]
pub type Moved = ImportProgress;
#[doc(hidden)]
#[deprecated(note = "renamed to `ImportCounters`")]
pub type Counts = ImportCounters;
