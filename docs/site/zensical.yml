# prepare.py copies this file to build/, and adds the navigation from docs/index.md.
site_name: moot
docs_dir: pages
site_dir: site
theme:
  font: false  # the default fonts come from another host
  features: [content.code.copy, navigation.sections, navigation.footer, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
# only syntax that also works in the repository
markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}
