//! `meta export --parquet`: all records as a Parquet file, with a typed column for each property.

use std::{collections::BTreeMap, sync::Arc};

use parquet::{
    basic::{ConvertedType, Repetition, Type as Physical},
    data_type::{BoolType, ByteArray, ByteArrayType, DataType, Int64Type},
    errors::ParquetError,
    file::writer::{SerializedFileWriter, SerializedRowGroupWriter},
    schema::{parser::parse_message_type, types::Type},
};

use ipfs_kit_client::Client;
use ipfs_kit_metadata::{Property, files::column_name};
use ipfs_kit_server::http::model::MetaRecord;

use super::export::pages;
use crate::cli::{Failure, output};

/// The columns before those of the properties, in the order of [`write_group`].
const SCHEMA: &str = "message records {
    optional binary cid (UTF8);
    optional binary name (UTF8);
    optional binary title (UTF8);
    optional binary description (UTF8);
    optional binary creator (UTF8);
    optional binary type (UTF8);
    optional int64 size (UINT_64);
    required group tags (LIST) { repeated group list { required binary element (UTF8); } }
    required group derived_from (LIST) { repeated group list { required binary element (UTF8); } }
    required group locations (LIST) { repeated group list { required binary element (UTF8); } }
    optional binary author (UTF8);
    optional int64 time (TIMESTAMP(MILLIS, true));
}";
/// Number of records in a row group, which is held in memory.
const ROW_GROUP_RECORDS: usize = 20_000;

/// The type of each property: text, unless all its values are numbers or all are flags.
type Properties = BTreeMap<String, Physical>;

fn physical(value: &Property) -> Physical {
    match value {
        Property::Flag(_) => Physical::BOOLEAN,
        Property::Number(_) => Physical::INT64,
        Property::Text(_) => Physical::BYTE_ARRAY,
    }
}

pub(super) async fn export(client: &Client) -> Result<(), Failure> {
    let failed =
        |error: ParquetError| Failure::new(format!("failed to write the Parquet file: {error}"));

    // The schema needs the types of all properties, so the records are read twice.
    let mut properties = Properties::new();
    let types = |records: Vec<MetaRecord>| {
        for (name, value) in records.into_iter().flat_map(|record| record.properties) {
            let known = properties.entry(name).or_insert(physical(&value));
            if *known != physical(&value) {
                *known = Physical::BYTE_ARRAY;
            }
        }
        Ok(())
    };
    pages(client, types).await?;

    let mut file = new_writer(&properties).map_err(failed)?;
    let mut group = Vec::new();
    let write = |records| {
        group.extend(records);
        if group.len() >= ROW_GROUP_RECORDS {
            write_group(&mut file, &std::mem::take(&mut group), &properties).map_err(failed)?;
        }
        output::write(&std::mem::take(file.inner_mut()))
    };
    pages(client, write).await?;

    write_group(&mut file, &group, &properties).map_err(failed)?;
    output::write(&file.into_inner().map_err(failed)?)
}

fn new_writer(properties: &Properties) -> Result<SerializedFileWriter<Vec<u8>>, ParquetError> {
    let mut fields = parse_message_type(SCHEMA)?.get_fields().to_vec();
    for (name, physical) in properties {
        let name = column_name(name);
        let converted_type = if *physical == Physical::BYTE_ARRAY {
            ConvertedType::UTF8
        } else {
            ConvertedType::NONE
        };
        let field =
            Type::primitive_type_builder(&name, *physical).with_repetition(Repetition::OPTIONAL);
        fields.push(Arc::new(field.with_converted_type(converted_type).build()?));
    }

    let schema = Type::group_type_builder("records")
        .with_fields(fields)
        .build()?;
    SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::default())
}

fn texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<ByteArray> {
    texts.into_iter().map(|text| text.as_str().into()).collect()
}

fn write_group(
    file: &mut SerializedFileWriter<Vec<u8>>,
    records: &[MetaRecord],
    properties: &Properties,
) -> Result<(), ParquetError> {
    if records.is_empty() {
        return Ok(());
    }

    let mut group = RowGroup {
        writer: file.next_row_group()?,
        records,
    };
    group.column::<ByteArrayType>(&|record| texts([&record.cid]))?;
    group.column::<ByteArrayType>(&|record| texts(&record.name))?;
    group.column::<ByteArrayType>(&|record| texts(&record.title))?;
    group.column::<ByteArrayType>(&|record| texts(&record.description))?;
    group.column::<ByteArrayType>(&|record| texts(&record.creator))?;
    group.column::<ByteArrayType>(&|record| texts(&record.media_type))?;
    group.column::<Int64Type>(&|record| Vec::from_iter(record.size.map(u64::cast_signed)))?;
    group.column::<ByteArrayType>(&|record| texts(&record.tags))?;
    group.column::<ByteArrayType>(&|record| texts(&record.derived_from))?;
    group.column::<ByteArrayType>(&|record| texts(&record.locations))?;
    group.column::<ByteArrayType>(&|record| texts(&record.author))?;
    let ms = |time: &String| time.parse().ok().map(jiff::Timestamp::as_millisecond);
    group.column::<Int64Type>(&|record| record.time.iter().filter_map(ms).collect())?;

    for (name, physical) in properties {
        let text = |record: &MetaRecord| record.properties.get(name).map(Property::to_string);
        match physical {
            Physical::BOOLEAN => {
                group.column::<BoolType>(&|r| text(r).iter().flat_map(|t| t.parse()).collect())
            }
            Physical::INT64 => {
                group.column::<Int64Type>(&|r| text(r).iter().flat_map(|t| t.parse()).collect())
            }
            _ => group.column::<ByteArrayType>(&|record| texts(&text(record))),
        }?;
    }

    group.writer.close().map(drop)
}

struct RowGroup<'a> {
    writer: SerializedRowGroupWriter<'a, Vec<u8>>,
    records: &'a [MetaRecord],
}

impl RowGroup<'_> {
    /// Writes the next column. A cell without values is null, or an empty list.
    fn column<T: DataType>(
        &mut self,
        cell: &dyn Fn(&MetaRecord) -> Vec<T::T>,
    ) -> Result<(), ParquetError> {
        let mut values = Vec::new();
        let mut definition_levels = Vec::new();
        let mut repetition_levels = Vec::new();
        for cell in self.records.iter().map(cell) {
            for position in 0..cell.len().max(1) {
                definition_levels.push(i16::from(!cell.is_empty()));
                repetition_levels.push(i16::from(position > 0));
            }
            values.extend(cell);
        }

        let mut column = self
            .writer
            .next_column()?
            .expect("the schema has every column that is written");
        column.typed::<T>().write_batch(
            &values,
            Some(&definition_levels),
            Some(&repetition_levels),
        )?;
        column.close()
    }
}
