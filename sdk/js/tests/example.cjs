const { IPFSClient } = require('ipfs-kit-sdk')

const client = new IPFSClient({ apiUrl: process.env.API_URL })

async function addContent() {
  const result = await client.add('Hello, IPFS!')
  console.log(`Added content with CID: ${result.cid}`)
  const content = await client.get(result.cid)
  console.log(`Retrieved content: ${content}`)
}

addContent()
