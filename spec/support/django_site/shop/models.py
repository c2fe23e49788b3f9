"""The models. Stage 2 is deployed during the sync, and stage 3 after the cut-over."""
import uuid

from django.conf import settings
from django.db import models

STAGE = settings.STAGE


class Tag(models.Model):
    name = models.SlugField(unique=True)


class Product(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    name = models.CharField(max_length=200 if STAGE < 2 else 80, db_index=True)
    price = models.DecimalField(max_digits=10, decimal_places=2)
    is_active = models.BooleanField(default=True, db_default=True)
    details = models.JSONField(default=dict)
    warranty = models.DurationField(null=True)
    image = models.BinaryField(null=True)
    opens = models.TimeField(null=True)
    tags = models.ManyToManyField(Tag)

    class Meta:
        indexes = [models.Index(fields=["-price", "name"], name="product_by_price")]
        constraints = [
            models.CheckConstraint(condition=models.Q(price__gte=0), name="price_not_negative"),
            models.CheckConstraint(condition=models.Q(is_active=False) | models.Q(price__lt=5000), name="sane_price"),
        ]


class Order(models.Model):
    user = models.ForeignKey(settings.AUTH_USER_MODEL, models.CASCADE)
    product = models.ForeignKey(Product, models.PROTECT)
    number = models.IntegerField() if STAGE < 2 else models.BigIntegerField()
    quantity = models.PositiveIntegerField(default=1)
    address = models.GenericIPAddressField(null=True)
    created = models.DateTimeField(auto_now_add=True)
    if STAGE >= 2:
        state = models.CharField(max_length=10, db_default="new", db_index=True)
    if STAGE >= 3:
        gift = models.ForeignKey(Product, models.SET_NULL, null=True, related_name="+")

    class Meta:
        unique_together = [("user", "number")] if STAGE < 3 else [("product", "number")]
        if STAGE == 2:
            constraints = [models.CheckConstraint(condition=models.Q(state__in=["new", "paid"]), name="known_state")]


if STAGE >= 2:
    class Review(models.Model):
        order = models.OneToOneField(Order, models.CASCADE)
        text = models.TextField()
