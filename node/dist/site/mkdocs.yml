# The settings of node/dist/build-site. hooks.py adds the guides from their places in the source tree.
site_name: kho
docs_dir: assets
use_directory_urls: false
hooks: [hooks.py]
extra_css: [site.css]
theme:
  name: material
  font: false # The theme would load its fonts from another server.

# hooks.py adds a section for each heading of GUIDES.md.
nav:
  - Overview: README.md
  - Guides by task: GUIDES.md
