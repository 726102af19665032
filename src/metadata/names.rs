//! Sans-IO: the names by which files and queries refer to the parts of a record.

/// The prefix for a property whose name would otherwise mean something else, such as a [`Part`].
pub(crate) const PROPERTY: &str = "property:";

/// A part of a record other than a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Cid,
    Name,
    Title,
    Description,
    Creator,
    Type,
    Size,
    Tags,
    DerivedFrom,
    Locations,
    Author,
    Time,
}

/// The parts by their own names, in the order of an export.
pub(crate) const PARTS: [(&str, Part); 12] = [
    ("cid", Part::Cid),
    ("name", Part::Name),
    ("title", Part::Title),
    ("description", Part::Description),
    ("creator", Part::Creator),
    ("type", Part::Type),
    ("size", Part::Size),
    ("tags", Part::Tags),
    ("derived_from", Part::DerivedFrom),
    ("locations", Part::Locations),
    ("author", Part::Author),
    ("time", Part::Time),
];

/// The names that `ipfs_kit_py` and other tools use.
const ALIASES: [(&str, Part); 10] = [
    ("tag", Part::Tags),
    ("filename", Part::Name),
    ("file_name", Part::Name),
    ("mime_type", Part::Type),
    ("media_type", Part::Type),
    ("content_type", Part::Type),
    ("size_bytes", Part::Size),
    ("metadata.title", Part::Title),
    ("metadata.description", Part::Description),
    ("metadata.creator", Part::Creator),
];

fn find(names: &[(&str, Part)], name: &str) -> Option<Part> {
    names
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(name))
        .map(|(_, part)| *part)
}

impl Part {
    /// The part with this name, ignoring case.
    pub(crate) fn named(name: &str) -> Option<Part> {
        find(&PARTS, name)
    }

    /// The part that other tools mean by this name.
    pub(crate) fn aliased(name: &str) -> Option<Part> {
        find(&ALIASES, name)
    }
}
