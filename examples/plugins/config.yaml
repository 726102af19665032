plugins:
  - name: JsonIndexer
    path: json_indexer.py
    config:
      fields: [name, version]
