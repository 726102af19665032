//! `key/*`: the keys that sign names. As in Kubo, no route returns a private key.

use axum::{Json, extract::State};
use multibase::Base;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{PeerId, dag::cids, id_text};
use ipfs_kit_ipfs::names::KeyInfo;
use ipfs_kit_node::Node;
use ipfs_kit_store::keys::OWN_KEY;

use super::form::{Args, Form};
use crate::http::{HttpError, Route, Scope, params::Params};

pub(super) fn rows() -> Vec<Route> {
    let rows = [
        Route::post("/api/v0/key/gen", Scope::Admin, "Generate a key", generate)
            .arg("The key's name")
            .choice(
                "type",
                &["ed25519", "secp256k1", "rsa"],
                "The key's algorithm",
            )
            .number("size", "Bits of an RSA key: 2048, 3072 or 4096"),
        Route::post("/api/v0/key/list", Scope::Admin, "List the keys", list).unaudited(),
        Route::post("/api/v0/key/ls", Scope::Admin, "List the keys", list).unaudited(),
        Route::post("/api/v0/key/rename", Scope::Admin, "Rename a key", rename)
            .args("The old name and the new one")
            .flag("force", "Replace a key that has the new name"),
        Route::post("/api/v0/key/rm", Scope::Admin, "Remove keys", remove).args("The keys' names"),
        Route::post(
            "/api/v0/key/import",
            Scope::Admin,
            "Store the key of a protobuf or PEM file",
            import,
        )
        .arg("The key's name"),
        Route::post("/api/v0/key/sign", Scope::Admin, "Sign a file", sign)
            .text("key", "Name or ID of the key"),
        Route::post(
            "/api/v0/key/verify",
            Scope::Admin,
            "Check the signature of a file",
            verify,
        )
        .unaudited()
        .text("key", "Name or ID of the key")
        .text("signature", "The signature in a multibase")
        .required(),
    ];

    rows.map(|row| row.text("ipns-base", "Multibase of IDs, or b58mh; by default base36"))
        .into()
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeyReply {
    pub name: String,
    pub id: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeysReply {
    pub keys: Vec<KeyReply>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeyRenameReply {
    pub was: String,
    pub now: String,
    pub id: String,
    pub overwrite: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeySignReply {
    pub key: KeyReply,
    pub signature: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeyVerifyReply {
    pub key: KeyReply,
    pub signature_valid: bool,
}

/// How IDs are written (`ipns-base`): as CIDs in a multibase, or as peer IDs.
#[derive(Clone, Copy)]
pub(super) struct IdText(Option<Base>);

impl IdText {
    pub(super) fn of(params: &Params) -> Result<Self, HttpError> {
        Ok(IdText(match params.text("ipns-base").unwrap_or_default() {
            "" => Some(Base::Base36Lower),
            "b58mh" | "v0" => None,
            base => Some(cids::base_named(base)?),
        }))
    }

    pub(super) fn id(self, id: PeerId) -> String {
        self.0
            .and_then(|base| cids::of_peer(&id, base))
            .unwrap_or_else(|| id.to_string())
    }

    fn key(self, key: KeyInfo) -> KeyReply {
        KeyReply {
            name: key.name,
            id: self.id(key.id),
        }
    }

    fn keys(self, keys: Vec<KeyInfo>) -> KeysReply {
        KeysReply {
            keys: keys.into_iter().map(|key| self.key(key)).collect(),
        }
    }
}

/// The key that the option `key` selects; by default the node's own.
pub(super) fn chosen(params: &Params) -> String {
    params
        .text("key")
        .filter(|key| !key.is_empty())
        .unwrap_or(OWN_KEY)
        .to_owned()
}

async fn generate(State(node): State<Node>, params: Params) -> Result<Json<KeyReply>, HttpError> {
    let text = IdText::of(&params)?;
    let name = params.arg("name")?.to_owned();
    let algorithm = params
        .text("type")
        .filter(|text| !text.is_empty())
        .unwrap_or("ed25519")
        .to_owned();
    // Go's client sends -1 for the default.
    let bits = params
        .number::<i32>("size")?
        .or(params.number("s")?)
        .and_then(|bits| u32::try_from(bits).ok());

    let key = node
        .name_service()
        .keys(move |keys| keys.generate(&name, &algorithm, bits))
        .await?;
    Ok(Json(text.key(key)))
}

async fn list(State(node): State<Node>, params: Params) -> Result<Json<KeysReply>, HttpError> {
    let text = IdText::of(&params)?;
    let keys = node.name_service().keys(|keys| keys.list()).await?;
    Ok(Json(text.keys(keys)))
}

async fn rename(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<KeyRenameReply>, HttpError> {
    let text = IdText::of(&params)?;
    let was = params.arg("name")?.to_owned();
    let to = params
        .args()
        .nth(1)
        .ok_or_else(|| HttpError::usage("argument \"newName\" is required"))?
        .to_owned();
    let from = was.clone();
    let force = params.flag("force")?.or(params.flag("f")?).unwrap_or(false);

    let (key, overwrite) = node
        .name_service()
        .keys(move |keys| keys.rename(&from, &to, force))
        .await?;
    Ok(Json(KeyRenameReply {
        was,
        now: key.name,
        id: text.id(key.id),
        overwrite,
    }))
}

async fn remove(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<KeysReply>, HttpError> {
    params.arg("name")?;
    let text = IdText::of(&params)?;
    let names = params.args().map(str::to_owned).collect::<Vec<_>>();

    let removed = node
        .name_service()
        .keys(move |keys| keys.remove(&names))
        .await?;
    Ok(Json(text.keys(removed)))
}

async fn import(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Json<KeyReply>, HttpError> {
    let text = IdText::of(&params)?;
    let name = params.arg("name")?.to_owned();
    let file = form.file("key").await?;

    let key = node
        .name_service()
        .keys(move |keys| keys.import(&name, &file))
        .await?;
    Ok(Json(text.key(key)))
}

async fn sign(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Json<KeySignReply>, HttpError> {
    let text = IdText::of(&params)?;
    let key = chosen(&params);
    let message = form.file("data").await?;

    let (key, signature) = node
        .name_service()
        .keys(move |keys| keys.sign(&key, &message))
        .await?;
    Ok(Json(KeySignReply {
        key: text.key(key),
        signature: multibase::encode(Base::Base64Url, signature),
    }))
}

/// The longest text of a signature: that of an RSA key of 8,192 bits, in base2.
const MAX_SIGNATURE_BYTES: usize = 8193;

async fn verify(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Json<KeyVerifyReply>, HttpError> {
    let text = IdText::of(&params)?;
    let key = chosen(&params);
    let signature = params.text("signature").unwrap_or_default().trim();
    let (_, signature) =
        id_text::decode_multibase(signature, MAX_SIGNATURE_BYTES).map_err(|_| {
            HttpError::invalid(
                "invalid signature: expected multibase text, as `ipfs-kit key sign` prints it",
            )
        })?;
    let message = form.file("data").await?;

    let (key, signature_valid) = node
        .name_service()
        .keys(move |keys| keys.verify(&key, &message, &signature))
        .await?;
    Ok(Json(KeyVerifyReply {
        key: text.key(key),
        signature_valid,
    }))
}
