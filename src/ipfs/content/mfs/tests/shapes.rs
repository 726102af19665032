//! Tests of appending to files whose DAGs other programs have built.

use super::*;

/// Stores a node of a file, without a declared size.
async fn file_node(content: &Content, data: &'static str, children: &[(Cid, u64)]) -> Cid {
    let mut message = UnixFs::new(DataType::File);
    message.data = Some(data.into());
    message.blocksizes = children.iter().map(|child| child.1).collect();
    let links = children
        .iter()
        .map(|child| PbLink {
            cid: child.0,
            name: Vec::new(),
            tsize: 0,
        })
        .collect();

    let format = BlockFormat {
        codec: Codec::DagPb,
        hash: Hash::Sha2_256,
        version: 1,
    };
    content
        .block_put(
            PbNode {
                data: Some(message.encode().into()),
                links,
            }
            .encode(),
            format,
            false,
        )
        .await
        .unwrap()
}

/// Reads a file as Kubo does, which skips the data of a node with links.
async fn leaves_of(content: &Content, cid: Cid) -> Vec<u8> {
    let block = content.block_get(&cid).await.unwrap();
    let UnixFsNode::File(node) = UnixFsNode::decode(&cid, &block).unwrap() else {
        panic!("{cid} is no file")
    };
    let mut bytes = if node.children.is_empty() {
        node.data.to_vec()
    } else {
        Vec::new()
    };
    for (child, _) in node.children {
        bytes.extend(Box::pin(leaves_of(content, child)).await);
    }
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_any_shape_grows_by_leaves() {
    let fixture = fixture();
    let content = &fixture.content;
    let files = fixture.files();
    let leaf = (file_node(content, "abc", &[]).await, 3);
    let inner = (file_node(content, "", &[leaf, leaf]).await, 6);
    // A root with over 174 links grows below its last one.
    let roots = [
        leaf.0,
        file_node(content, "own", &[leaf]).await,
        file_node(content, "", &[leaf; 200]).await,
        file_node(content, "", &[inner; 175]).await,
        file_node(content, "", &[inner; 200]).await,
    ];

    for root in roots {
        let name = format!("/{root}");
        files
            .cp(
                &format!("/ipfs/{root}"),
                &path(&name),
                &CpOptions::default(),
                true,
            )
            .await
            .unwrap();
        let mut expected = get(&files, &name).await;
        let offset = expected.len() as u64;
        assert_eq!(
            content.node_stat(&root.into()).await.unwrap().size,
            Some(offset)
        );

        let options = WriteOptions {
            offset,
            ..WriteOptions::default()
        };
        files
            .write(&path(&name), &options, pieces("def"), true)
            .await
            .unwrap();
        expected.extend(b"def");
        assert_eq!(get(&files, &name).await, expected);
        assert_eq!(
            leaves_of(content, files.stat(&name, false).await.unwrap().cid).await,
            expected
        );
    }
}
