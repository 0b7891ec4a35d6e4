# Zensical's configuration. `python -m tools.site` adds the navigation and the path of the package.
site_name: Rafka
docs_dir: pages
extra_css: [assets/site.css]

theme:
  font: false   # the default fonts come from another host
  icon:
    logo: lucide/book-open
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - navigation.prune
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

extra:
  homepage: index.html   # the default links to the folder, which a browser would list
  # For a site in a folder, Zensical loads the library iframe-worker from a CDN, unless a script here has that name.
  polyfills:
    - assets/iframe-worker-replacement.js
    - assets/search.js

markdown_extensions:
  - attr_list
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true, toc_depth: 3}

plugins:
  search: {}
  offline: {}
  mkdocstrings:
    handlers:
      python:
        options:
          allow_inspection: false
          docstring_style: null
          filters: ["!^_"]
          inherited_members: true
          merge_init_into_class: true
          members_order: [__all__, source]
          show_bases: false
          show_if_no_docstring: true
          show_root_toc_entry: false
          show_signature_annotations: true
          show_source: false
