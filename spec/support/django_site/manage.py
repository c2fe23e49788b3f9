"""A Django site for spec/connectors/finish_django_spec.lua: manage.py DIR URL STAGE COMMAND [ARGUMENT...]

STAGE (1 to 3) selects the version of the models. Django writes its migrations to DIR.
"""
import os
import sys
from urllib.parse import urlparse

import django
import pymysql
from django.conf import settings
from django.core.management import execute_from_command_line

sys.dont_write_bytecode = True
os.chdir(sys.argv.pop(1))
sys.path.append(os.getcwd())
pymysql.version_info = (2, 2, 1, "final", 0)  # Django checks the version of mysqlclient, which PyMySQL replaces.
pymysql.install_as_MySQLdb()

url = urlparse(sys.argv[1])
settings.configure(
    STAGE=int(sys.argv[2]),
    DATABASES={"default": {
        "ENGINE": "django.db.backends." + ("mysql" if url.scheme == "mysql" else "postgresql"),
        "HOST": url.hostname, "PORT": url.port, "USER": url.username, "PASSWORD": url.password or "",
        "NAME": url.path[1:],
    }},
    INSTALLED_APPS=["django.contrib." + name for name in ("admin", "auth", "contenttypes", "sessions")] + ["shop"],
    MIGRATION_MODULES={"shop": "shop_migrations"},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    SECRET_KEY="test",
    USE_TZ=True,
)
django.setup()

from shop import jobs  # The models need the settings.

if sys.argv[3] == "upgrade":
    os.makedirs("shop_migrations", exist_ok=True)
    open("shop_migrations/__init__.py", "a").close()
    lock = jobs.lock_schema()
    for command in (["makemigrations", "shop"], ["migrate"]):
        execute_from_command_line(["manage.py", *command, "--noinput", "--skip-checks", "--verbosity=0"])
else:
    getattr(jobs, sys.argv[3])(*sys.argv[4:])
