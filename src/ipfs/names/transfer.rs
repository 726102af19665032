//! The IPNS records in a repo's export. They are public; the keys that renew them are exported
//! separately.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::PeerId;
use ipfs_kit_store::Repo;

use super::{
    Name, NameError, Names,
    path::NO_VALUE,
    service::renew,
    table::{Row, Table},
};

/// A row of the table of names.
#[derive(Serialize, Deserialize)]
pub struct ExportedName {
    name: PeerId,
    row: Bytes,
}

impl Names {
    /// Whether the node renews a name with the key of its identity, for anything but the empty
    /// file. Blocks the thread.
    pub fn is_own_published(repo: &Repo) -> Result<bool, NameError> {
        let own = repo.keypair().public().to_peer_id();
        let row = Table::new(repo.state().clone()).get(own)?;
        Ok(row
            .is_some_and(|row| row.renewal.is_some() && row.record.value() != NO_VALUE.as_bytes()))
    }

    /// All records that this node republishes.
    pub async fn export(&self) -> Result<Vec<ExportedName>, NameError> {
        self.blocking(|inner| {
            let mut exported = Vec::new();
            for name in inner.table.names()? {
                exported.extend(inner.table.get(name)?.map(|row| ExportedName {
                    name,
                    row: row.encode().into(),
                }));
            }
            Ok(exported)
        })
        .await
    }

    /// Stores and republishes a record, unless this node has a newer one. Returns its name if the
    /// exported node renewed it with a key that this node lacks.
    pub async fn import(&self, exported: ExportedName) -> Result<Option<Name>, NameError> {
        let name = exported.name;
        let imported = Row::decode(&exported.row)
            .ok_or_else(|| NameError::invalid("an IPNS record is damaged"))?;
        // A backup may be older than the lifetime of its records, so their expiry is not checked.
        imported.record.verify(&name, 0)?;

        self.blocking(move |inner| {
            let lacks_key = match &imported.renewal {
                Some(renewal) => inner.keys.lock().with_id(name, &renewal.key)?.is_none(),
                None => false,
            };

            let valid = inner.table.update(name, |stored| {
                let row = stored.get_or_insert_with(|| imported.clone());
                row.renewal = row.renewal.take().or(imported.renewal);
                let record = renew(inner, name, stored, Some(imported.record))?;
                Ok(record.and(stored.clone()))
            })?;

            inner.cache.lock().forget(&Name::Key(name));
            if let Some(row) = valid {
                inner.schedule.restart(name, &row);
            }
            Ok(lacks_key.then_some(Name::Key(name)))
        })
        .await
    }
}
