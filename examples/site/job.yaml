# ipfs-kit job run --file job.yaml --over ./pages -o site
name: site
stages:
  # Titles, topics and links of all pages.
  - name: index
    kind: site-index
    glob: ["*.md"]
  # Each task gets some of the pages, and the whole index.
  - name: render
    kind: site-render
    over: input
    glob: ["*.md"]
    with: {index: index}
    retries: 1
