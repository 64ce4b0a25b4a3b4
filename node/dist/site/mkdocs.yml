# The settings of node/dist/build-site. hooks.py adds the guides from their places in the source tree.
site_name: kho
docs_dir: assets
use_directory_urls: false
hooks: [hooks.py]
extra_css: [site.css]
theme:
  name: material
  font: false # The theme would load its fonts from another server.
  features: [navigation.sections]

# hooks.py adds the rest of the menu from the headings of GUIDES.md.
nav:
  - Overview: README.md
  - All guides: GUIDES.md
